package storage

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// checkFaults returns nil if every POP knows exactly these faults, each given as its POP and words of the
// error.
func (d *diskTest) checkFaults(faults ...string) error {
	slices.Sort(faults)
	for _, p := range d.POPs {
		st, err := harness.GetJSON[api.Status](p, "status")
		if err != nil {
			return err
		}
		var got []string
		for _, f := range st.Faults {
			got = append(got, f.POP+" "+f.Error)
		}
		slices.Sort(got)
		if !slices.EqualFunc(got, faults, func(is, want string) bool { return harness.ContainsAll(is, strings.Fields(want)) }) {
			return fmt.Errorf("%s knows the faults %q, want %q", p.Node, got, faults)
		}
	}
	return nil
}

// TestFullDiskOfRegistrations: a POP whose disk is full or blocks cannot replicate heartbeats, and
// refuses them. Agents go to the next POP, and no backend expires, not even on the POP with the full
// disk. There, a refused heartbeat still brings an expired backend back. Once the disk has room, the
// other POPs learn which faults of services have ended.
func TestFullDiskOfRegistrations(t *testing.T) {
	needs.Declare(t, needs.Time)
	const ttl = 12 * time.Second // leaves an agent on a busy machine time to change its POP
	certs := t.TempDir()
	d := newDiskTest(t, fmt.Sprint("EDGEPROXY_HEARTBEAT_TTL_SECS=", ttl.Seconds()), harness.AllowLoopback, "EDGEPROXY_CERT_DIR="+certs, "EDGEPROXY_DB_RELOAD_SECS=60")
	site := harness.FreeAddress(t)
	d.good.Signal(t, syscall.SIGSTOP) // both POPs are on one machine, and bad must be the first to bind the address
	d.bad.SQL(t, harness.InsertServiceSQL("site", map[string]string{"listen": site, "mode": "tls-terminate", "sni": "site.example"}))
	harness.WaitForListener(t, site)
	d.good.Signal(t, syscall.SIGCONT)
	harness.Eventually(t, harness.WaitTimeout, func() error {
		return d.checkFaults(d.bad.Node+" has no certificate", d.good.Node+" address is in use")
	})
	b := harness.StartBackend(t, "sa-2", "sa")
	checkAgentAt := func(p *harness.POP) error {
		if pop := d.good.HeartbeatPOP(t, "sa-2"); pop != p.Node {
			return fmt.Errorf("the agent's last heartbeat was at %s, want %s", pop, p.Node)
		}
		return nil
	}
	var a *harness.Agent
	restartAgent := func() error { // if the disk is slow, the agent chooses the other POP: try again
		if a != nil {
			a.Kill()
		}
		a = harness.StartAgent(t, b, []*harness.POP{d.bad, d.good})
		harness.Eventually(t, harness.WaitTimeout, func() error { return a.Log.CheckLine("backend registered") })
		harness.WaitForEqualRows(t, harness.ConvergeTimeout, d.POPs...)
		harness.WaitForStateOnAll(t, harness.WaitTimeout, d.POPs, "sa-2", "up")
		return checkAgentAt(d.bad)
	}
	harness.Eventually(t, harness.WaitTimeout, restartAgent)
	d.bad.Register(t, harness.StartBackend(t, "sa-3", "sa"), "") // which has no agent
	harness.WaitForStateOnAll(t, harness.WaitTimeout, d.POPs, "sa-3", "expired")
	beat := func(code int, words string) error {
		if a := d.bad.MustRequest(t, "POST", "/api/v1/heartbeat/sa-3", ""); a.Code != code || !strings.Contains(a.Body, words) {
			return fmt.Errorf("a heartbeat is answered %d %s, want %d %s", a.Code, a.Body, code, words)
		}
		return nil
	}
	stays := func(within time.Duration) {
		t.Helper()
		for end := time.Now().Add(within); time.Now().Before(end); <-time.After(200 * time.Millisecond) {
			for _, p := range d.POPs {
				if state := p.BackendStates(t)["sa-2"]; state != "up" {
					t.Fatalf("%s has it as %s: %s", p.Node, state, p.Backends(t)["sa-2"].Why)
				}
			}
		}
	}

	d.disk.Arm(1, syscall.ENOSPC)
	harness.NewCA(t).Issue(t, "site.example").Install(t, certs+"/site")
	stays(ttl * 7 / 6)
	harness.Eventually(t, harness.WaitTimeout, func() error { return beat(http.StatusServiceUnavailable, "disk") })
	harness.WaitForStateOnAll(t, harness.WaitTimeout, []*harness.POP{d.bad}, "sa-3", "up")
	stays(ttl * 2 / 3)
	if err := d.disk.CheckFailed(); err != nil {
		t.Error(err)
	}
	if err := checkAgentAt(d.good); err != nil {
		t.Error(err)
	}

	d.disk.Repair()
	harness.Eventually(t, harness.WaitTimeout, d.bad.CheckReady)
	harness.Eventually(t, harness.WaitTimeout, func() error { return d.checkFaults(d.good.Node + " address is in use") })
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if err := beat(http.StatusOK, ""); err != nil {
			return err
		}
		return harness.CheckStateOnAll(t, d.POPs, "sa-3", "up")
	})

	harness.Eventually(t, harness.WaitTimeout, restartAgent)
	d.disk.SlowSync(ttl * 2 / 3)                                // writes block instead of failing
	harness.Eventually(t, 2*harness.WaitTimeout, func() error { // it takes half a minute if other slow syncs come first
		// A POP notices a slow disk only in a write, and it writes a heartbeat if another POP had the one before.
		d.good.SendHeartbeat(t, "sa-3", "", http.StatusOK)
		return errors.Join(beat(http.StatusServiceUnavailable, "too slow"), checkAgentAt(d.good))
	})
	stays(ttl * 4 / 3)
	d.disk.SlowSync(0)
	stays(ttl * 2 / 3)
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, d.POPs...)
}

func TestClosingNamesThePOPWithAFullDisk(t *testing.T) {
	needs.Declare(t, needs.Quiet) // a command waits only two seconds for the other POPs
	d := newDiskTest(t)
	d.good.MustRun(t, "service", "add", "shop", "--http", "--mode", "tcp", "--wait", "30s")
	awaitWarning := func(want string) {
		for _, p := range d.POPs {
			p.WaitFor(t, func() error {
				got := ""
				for _, w := range p.Status(t).Warnings {
					if w.Help == "changes-not-stored" {
						_, got, _ = strings.Cut(w.Text, ": ")
					}
				}
				if got != want {
					return fmt.Errorf("%s warns of %q, want %q", p.Node, got, want)
				}
				return nil
			})
		}
	}
	d.disk.Arm(1, syscall.ENOSPC)
	harness.ExpectExit(t, d.good, "route set shop /admin --allow 192.0.2.1", 0, d.bad.Node+": it cannot store changes", "full")
	harness.ExpectExit(t, d.good, "client deny 192.0.2.7 --wait 3s", 1, d.bad.Node+": it cannot store changes")
	awaitWarning("client rules, service shop")
	d.disk.Repair()
	harness.ExpectExit(t, d.good, "client deny 192.0.2.7 --wait 30s", 0)
	awaitWarning("")
}
