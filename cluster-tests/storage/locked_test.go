package storage

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestLockedDatabase: while another process locks the database, clients are
// served and a change by API is refused with the reason. Everything works again
// afterwards.
func TestLockedDatabase(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, harness.StartBackends(t, "sa"), harness.NoAffinity, "EDGEPROXY_DB_RELOAD_SECS=0.2")
	open := p.ConnectToBackend(t, "")
	holder := harness.OpenSQL(t, p.DB)
	holder.Exec(t, "BEGIN EXCLUSIVE")
	holder.Exec(t, "UPDATE backends SET weight=50")

	reads := p.Metric(t, "edgeproxy_database_reads_total")
	refused := make(chan harness.HTTPResponse, 1) // comes after the timeout for writes, which is shorter than that of request
	go func() {
		a, err := p.Request("PATCH", "/api/v1/backends/sa-1", `{"weight":5}`)
		if err != nil {
			a.Body = err.Error()
		}
		refused <- a
	}()
	for waiting := true; waiting; {
		select {
		case a := <-refused:
			waiting = false
			if a.Code != 503 || !strings.Contains(a.Body, "locked") || !strings.Contains(a.Body, "another process holds the lock") {
				t.Errorf("a change by API: %+v, want 503 and who is in the way", a)
			}
		case <-time.After(100 * time.Millisecond):
			if got := p.BackendFor(t, ""); got != "sa-1" {
				t.Errorf("meanwhile a client went to %q", got)
			}
		}
	}
	open.CheckAlive(t)
	p.WaitFor(t, func() error { // after two slow reads in a row, the next one waits 50 times as long
		if p.Metric(t, "edgeproxy_database_reads_total") <= reads {
			return errors.New("the safety net read nothing while the database was locked for writing")
		}
		return nil
	})
	if w := p.Backends(t)["sa-1"].Weight; w != 1 {
		t.Errorf("weight %d while the transaction is open, want 1", w)
	}

	holder.Exec(t, "COMMIT")
	waitForWeight(t, p, "sa-1", 50)
	if a := p.MustRequest(t, "PATCH", "/api/v1/backends/sa-1", `{"weight":6}`); a.Code != 200 {
		t.Errorf("a change by API afterwards: %+v", a)
	}
	harness.Eventually(t, harness.WaitTimeout, p.CheckReady)
}

// TestStatusOfALockedDatabase: a POP answers requests for its status while
// another process locks the database and a change from another POP waits for
// the lock.
func TestStatusOfALockedDatabase(t *testing.T) {
	needs.Declare(t, needs.Quiet)
	m := harness.NewMesh(t, 2, harness.NoHealthChecks)
	other, p := m.POPs[0], m.POPs[1]
	other.SQL(t, harness.InsertSQL(harness.StartBackend(t, "sa-1", "sa").Row()))
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	holder := harness.OpenSQL(t, p.DB)
	holder.Exec(t, "BEGIN IMMEDIATE")
	other.SQL(t, "UPDATE backends SET weight = 3")
	client := &http.Client{Timeout: 2 * time.Second, Transport: harness.HTTPClient.Transport} // a write waits 5 s for the lock
	for end := time.Now().Add(6 * time.Second); time.Now().Before(end); <-time.After(50 * time.Millisecond) {
		for _, path := range []string{"/metrics", "/api/v1/status", "/ready"} {
			if _, err := p.RequestBy(client, "GET", path, ""); err != nil {
				t.Fatal(err)
			}
		}
	}
	holder.Exec(t, "ROLLBACK")
	harness.WaitForEqualRows(t, harness.WaitTimeout, m.POPs...)
}

// TestLockedAtStart: a POP does not start with a locked database. The error
// says so, and how to find the process that holds the lock.
func TestLockedAtStart(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t)
	p.Seed(t)
	holder := harness.OpenSQL(t, p.DB)
	holder.Exec(t, "BEGIN EXCLUSIVE")
	p.CheckStartFails(t, 1, "locked", "fuser", p.DB)
	holder.Exec(t, "ROLLBACK")
	p.Start(t)
}
