package replication

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestPartition: five POPs, each in a network namespace, are split into 2 and 3
// for 30 seconds. Each side gets 200 writes, 50 of them to rows that the other
// side writes too. Both sides serve clients and accept writes all the time.
// Soon after the split ends all POPs have the same rows, and of two writes to
// one row the later one wins.
func TestPartition(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Stopwatch, needs.Root)
	const (
		lasts  = 30 * time.Second
		writes = 200 // each side
		both   = 50  // of them to rows that both sides write
	)
	m, net := harness.NewNetMesh(t, 5, "EDGEPROXY_APP=myapp", harness.NoHealthChecks, harness.LongConnectTimeout)
	sides := [][]int{{0, 1}, {2, 3, 4}}
	addr := harness.StartBackendOn(t, "sa-1", "sa", net.HostAddr())
	rows := []harness.Row{harness.BackendRow("sa-1", "sa", addr)}
	dead := harness.RefusingAddr(t)
	for i := range both {
		rows = append(rows, harness.Row{ID: fmt.Sprintf("both-%02d", i), App: "w", Region: "sa", Addr: dead, Healthy: 0, Weight: 1, Soft: 10})
	}
	m.POPs[0].SQL(t, harness.InsertSQL(rows...))
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)

	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	served := make([]int, len(m.POPs))
	for i, p := range m.POPs {
		p.WaitFor(t, func() error { return p.CheckBackend("", "sa-1") })
		clients.Go(func() {
			for ctx.Err() == nil {
				if err := p.CheckBackend("", "sa-1"); err != nil {
					t.Errorf("a client of %s, %d before it: %v", p.Node, served[i], err)
					return
				}
				served[i]++
				<-time.After(100 * time.Millisecond)
			}
		})
	}

	r := harness.NewRand(t)
	net.Cut(t, sides[0], sides[1])
	began := time.Now()
	winner := map[string]int{}
	var errs []error
	// write makes write number n on side s: by sqlite3 or through the API, on
	// one of the side's POPs.
	write := func(s, n int, id string, weight int) {
		p := m.POPs[sides[s][n%len(sides[s])]]
		var err error
		switch {
		case n%2 == 0 && strings.HasPrefix(id, "both"):
			err = p.Write(fmt.Sprintf("UPDATE backends SET weight=%d WHERE id='%s'", weight, id))
		case n%2 == 0:
			err = bySQL(p, dead)(id, weight)
		case strings.HasPrefix(id, "both"):
			err = p.Change("PATCH", "backends/"+id, fmt.Sprintf(`{"weight":%d}`, weight))
		default:
			err = byAPI(p, dead)(id, weight)
		}
		errs = append(errs, err)
	}
	var atEnd []func()
	every := lasts / writes
	for n := range writes {
		for s := range sides {
			if n >= both {
				write(s, n, fmt.Sprintf("side%d-%03d", s, n), 1+n%90)
			}
		}
		if n < both {
			id, second := fmt.Sprintf("both-%02d", n), r.IntN(2)
			write(1-second, n, id, 1000+n)
			later := func() { write(second, n, id, 2000+n) }
			if needs.IsTimed(t) { // a busy machine blurs the measured clocks by more than this pause
				<-time.After(50 * time.Millisecond)
				later()
			} else {
				atEnd = append(atEnd, later)
			}
			winner[id] = 2000 + n
		}
		<-time.After(time.Until(began.Add(time.Duration(n+1) * every)))
	}
	for _, later := range atEnd {
		later()
	}
	if err := errors.Join(errs...); err != nil {
		t.Errorf("writes during the partition: %v", err)
	}
	for s, side := range sides {
		for _, i := range side {
			allAndOwn := fmt.Sprintf("SELECT count(*), sum(id LIKE 'side%d-%%') FROM backends WHERE id LIKE 'side%%'", s)
			harness.WaitForResult(t, allAndOwn, fmt.Sprintf("%d|%[1]d", writes-both), m.POPs[i])
		}
	}
	net.Heal(t)
	took := harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	t.Logf("cut for %s: equal %s after healing", time.Since(began)-took, took)
	harness.WaitForMesh(t, m.POPs...)
	stop()
	clients.Wait()

	for _, p := range m.POPs {
		harness.ExpectLines(t, "rows on "+p.Node, p.SQL(t, "SELECT count(*) FROM backends WHERE id LIKE 'side%'"), fmt.Sprint(2*(writes-both)))
		for _, line := range harness.SortedLines(p.SQL(t, "SELECT id, weight FROM backends WHERE id LIKE 'both%'")) {
			id, _, _ := strings.Cut(line, "|")
			if want := fmt.Sprintf("%s|%d", id, winner[id]); line != want {
				t.Errorf("on %s the earlier write won: %s, want %s", p.Node, line, want)
			}
		}
	}
	harness.CheckReplication(t, "healed", m.POPs...)
}
