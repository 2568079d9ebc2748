package replication

import (
	"database/sql"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
)

// watcher checks one POP for a change: in routing.db, and in what the POP routes by.
type watcher struct {
	p    *harness.POP
	db   *sql.DB
	http *http.Client
}

func newWatcher(t testing.TB, p *harness.POP) *watcher {
	t.Helper()
	db, err := sql.Open(sqlite.Driver, "file:"+p.DB+"?mode=ro")
	if err != nil {
		t.Fatal(err)
	}
	db.SetMaxOpenConns(1)
	c := &http.Client{Timeout: harness.WaitTimeout, Transport: &http.Transport{}}
	t.Cleanup(func() {
		db.Close()
		c.CloseIdleConnections()
	})
	return &watcher{p, db, c}
}

// checkFile returns nil if the row has this weight in routing.db.
func (w *watcher) checkFile(weight int) error {
	var got int
	err := w.db.QueryRow("SELECT weight FROM backends WHERE id='watched'").Scan(&got)
	if err == nil && got != weight {
		err = fmt.Errorf("weight %d in the file, want %d", got, weight)
	}
	return err
}

// checkRouting returns nil if the POP routes by this weight.
func (w *watcher) checkRouting(weight int) error {
	resp, err := w.http.Get("http://" + w.p.API + "/api/v1/backends/watched")
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := harness.ReadAll(resp.Body)
	if err == nil && !strings.Contains(body, fmt.Sprintf(`"weight":%d,`, weight)) && !strings.Contains(body, fmt.Sprintf(`"weight": %d,`, weight)) {
		err = fmt.Errorf("%s decides by %s", w.p.Node, body)
	}
	return err
}

// BenchmarkPropagation measures the time from a commit by sqlite3 on one of
// three POPs until the change is in the routing.db of the two others, and until
// they route by it.
func BenchmarkPropagation(b *testing.B) {
	m := harness.NewMesh(b, 3, "EDGEPROXY_LOG_LEVEL=info")
	m.POPs[0].SQL(b, harness.InsertSQL(harness.BackendRow("watched", "sa", harness.RefusingAddr(b))))
	harness.WaitForEqualRows(b, harness.ConvergeTimeout, m.POPs...)
	writer := harness.OpenSQL(b, m.POPs[0].DB)
	watchers := []*watcher{newWatcher(b, m.POPs[1]), newWatcher(b, m.POPs[2])}
	var files, decisions []time.Duration
	weight := 1
	for b.Loop() {
		weight++
		file, decision := make([]time.Duration, len(watchers)), make([]time.Duration, len(watchers))
		errs := make([]error, 2*len(watchers))
		writer.Exec(b, fmt.Sprintf("UPDATE backends SET weight=%d WHERE id='watched'", weight))
		began := time.Now()
		var all sync.WaitGroup
		for i, w := range watchers {
			all.Go(func() {
				errs[2*i] = harness.PollFast(func() error { return w.checkFile(weight) })
				file[i] = time.Since(began)
			})
			all.Go(func() {
				errs[2*i+1] = harness.PollFast(func() error { return w.checkRouting(weight) })
				decision[i] = time.Since(began)
			})
		}
		all.Wait()
		for _, err := range errs {
			if err != nil {
				b.Fatal(err, harness.States(m.POPs...))
			}
		}
		files, decisions = append(files, file...), append(decisions, decision...)
		<-time.After(20 * time.Millisecond)
	}
	reportLatencies(b, "file", files)
	reportLatencies(b, "route", decisions)
}

func reportLatencies(b *testing.B, what string, d []time.Duration) {
	s := slices.Sorted(slices.Values(d))
	for name, q := range map[string]float64{"p50": 0.5, "p99": 0.99} {
		b.ReportMetric(float64(s[min(len(s)-1, int(q*float64(len(s))))])/float64(time.Millisecond), name+"-"+what+"-ms")
	}
	b.ReportMetric(0, "ns/op")
}

// waitForAllEqual waits until all POPs have the same rows. It checks seldom, because
// comparing many rows slows down what is measured.
func waitForAllEqual(m *harness.Mesh, b *testing.B) {
	b.Helper()
	err := harness.WaitFor(5*time.Minute, func() error {
		<-time.After(400 * time.Millisecond)
		return harness.CheckEqual(m.POPs...)
	})
	if err != nil {
		b.Fatal(err, harness.States(m.POPs...))
	}
}

// BenchmarkJoin100k measures the seconds that an empty POP needs to join a mesh
// of 100,000 rows: until it is ready, and until it has the same digest as the others.
func BenchmarkJoin100k(b *testing.B) {
	const rows = 100_000
	m := harness.NewMesh(b, 2, "EDGEPROXY_LOG_LEVEL=info")
	m.POPs[0].SQL(b, fmt.Sprintf(`WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n WHERE i<%d)
		INSERT INTO backends SELECT printf('b-%%06d', i), 'myapp', 'sa', '10.1.1.1', 80, 1, 1, 100, 0, 0 FROM n`, rows))
	began := time.Now()
	waitForAllEqual(m, b)
	b.Logf("%d rows written at once are on the other POP after %s", rows, time.Since(began))
	var ready, equal []float64
	for b.Loop() {
		p := m.Add(b, "EDGEPROXY_LOG_LEVEL=info")
		began := time.Now()
		p.Launch(b)
		if err := harness.WaitFor(5*time.Minute, func() error {
			if err := p.FindAddresses(); err != nil {
				return err
			}
			return p.CheckReady()
		}); err != nil {
			b.Fatal(err, harness.States(m.POPs...))
		}
		ready = append(ready, time.Since(began).Seconds())
		waitForAllEqual(m, b)
		equal = append(equal, time.Since(began).Seconds())
		p.Stop(b)
		m.POPs = m.POPs[:len(m.POPs)-1]
	}
	for name, s := range map[string][]float64{"s-ready": ready, "s-equal": equal} {
		slices.Sort(s)
		b.ReportMetric(s[len(s)/2], name)
	}
	b.ReportMetric(0, "ns/op")
}
