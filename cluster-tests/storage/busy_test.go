package storage

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestSQLiteBesideTheDaemon: while another POP makes 20 changes per second, the daemon does not keep the
// file locked. Most writes with a bare sqlite3, which waits for no lock, succeed. With .timeout, all do.
func TestSQLiteBesideTheDaemon(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Time)
	writes, maxPercent := 100, 50
	if needs.IsTimed(t) { // the daemon does not wait for a CPU while it has the lock
		writes, maxPercent = 1000, 1
	}
	m := harness.NewMesh(t, 2)
	from, p := m.POPs[0], m.POPs[1]
	m.AddRows(t, from, "far", "near")

	ctx, stop := context.WithCancel(t.Context())
	var all sync.WaitGroup
	defer all.Wait()
	defer stop()
	changes := 0
	began := time.Now()
	all.Go(func() {
		tick := time.NewTicker(time.Second / 20)
		defer tick.Stop()
		for ; ctx.Err() == nil; <-tick.C {
			changes++
			if err := from.Change("PATCH", "backends/far", fmt.Sprintf(`{"weight":%d}`, 1+changes%1000)); err != nil {
				t.Error(err)
				return
			}
		}
	})
	// refused counts the writes that find the database locked.
	refused := func(writes int, write func(statement string) error, pause func() time.Duration) (n int) {
		for i := range writes {
			<-time.After(pause())
			err := write(fmt.Sprintf("UPDATE backends SET weight=%d WHERE id='near'", i+2))
			if err != nil && !strings.Contains(err.Error(), "locked") {
				t.Error(err)
			} else if err != nil {
				n++
			}
		}
		return n
	}
	bare := func(statement string) error {
		out, err := harness.RunSQLite(nil, p.DB, statement)
		if err != nil {
			err = fmt.Errorf("%w: %s", err, out)
		}
		return err
	}
	atOnce := func() time.Duration { return 0 }
	r := harness.NewRand(t)
	// typed is the pause of a person who types: it ends at a random moment
	// between changes. A loop without pauses also meets the daemon while that
	// reads the loop's last write.
	typed := func() time.Duration {
		return 30*time.Millisecond + time.Duration(r.Int64N(int64(100*time.Millisecond)))
	}

	n := refused(writes, bare, typed)
	waiting := refused(100, p.Write, atOnce)
	loop := refused(100, bare, atOnce)
	took := time.Since(began)
	stop()
	all.Wait()
	t.Logf("beside %.1f changes/s from elsewhere: %d of %d bare writes refused; in a loop %d of 100, with a timeout %d of 100",
		float64(changes)/took.Seconds(), n, writes, loop, waiting)
	if 100*n >= maxPercent*writes {
		t.Errorf("%d of %d bare writes were refused, want below %d %%", n, writes, maxPercent)
	}
	if waiting > 0 {
		t.Errorf("%d of 100 writes with .timeout were refused", waiting)
	}
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
}
