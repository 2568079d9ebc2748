package clustertests

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// TestSQLiteBesideTheDaemon: while another POP makes 20 changes per second,
// less than 1 % of writes with a bare sqlite3, which waits for no lock, are
// refused. With .timeout, none is.
func TestSQLiteBesideTheDaemon(t *testing.T) {
	harness.SkipUnlessEnabled(t, "long") // hundreds of writes, each with a pause
	t.Parallel()
	m := harness.NewMesh(t, 2)
	from, p := m.POPs[0], m.POPs[1]
	from.SQL(t, harness.InsertSQL(harness.BackendRow("far", "sa", harness.RefusingAddr(t)), harness.BackendRow("near", "sa", harness.RefusingAddr(t))))
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)

	ctx, stop := context.WithCancel(t.Context())
	var all sync.WaitGroup
	defer all.Wait()
	defer stop()
	changes := 0
	began := time.Now()
	all.Go(func() {
		tick := time.NewTicker(time.Second / 20)
		defer tick.Stop()
		for ctx.Err() == nil {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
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

	// 100 writes on a busy machine can only show that the daemon does not keep
	// the file locked, so the limit is 50 % then.
	writes, most := harness.Rounds(100, 1000), 50 // percent
	if harness.IsThorough() {
		most = 1
	}
	n := refused(writes, bare, typed)
	waiting := refused(100, p.Write, atOnce)
	loop := refused(100, bare, atOnce)
	took := time.Since(began)
	stop()
	all.Wait()
	t.Logf("beside %.1f changes/s from elsewhere: %d of %d bare writes refused; in a loop %d of 100, with a timeout %d of 100",
		float64(changes)/took.Seconds(), n, writes, loop, waiting)
	if 100*n >= most*writes {
		t.Errorf("%d of %d bare writes were refused, want below %d %%", n, writes, most)
	}
	if waiting > 0 {
		t.Errorf("%d of 100 writes with .timeout were refused", waiting)
	}
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
}
