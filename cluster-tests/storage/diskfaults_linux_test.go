package storage

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"golang.org/x/sys/unix"
)

// TestDiskFaults: the n-th call that a POP makes to write its database fails, and all after
// it, as with a full, read-only or broken disk. n is 1 to 100, and the errors take turns.
// The POP serves clients, /ready gives the reason, and a refused write has no effect. Once the
// disk works, the POP recovers without a restart.
func TestDiskFaults(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Time)
	testDiskFaults(t, len(diskErrors))
}

// TestDiskFaultsVariant tries each error at each call.
func TestDiskFaultsVariant(t *testing.T) {
	needs.Declare(t, needs.Variant)
	testDiskFaults(t, 1)
}

var diskErrors = []syscall.Errno{syscall.ENOSPC, syscall.EROFS, syscall.EIO}

// testDiskFaults tries each error at calls that are step apart.
func testDiskFaults(t *testing.T, step int) {
	for i, errno := range diskErrors {
		t.Run(unix.ErrnoName(errno), func(t *testing.T) {
			needs.Declare(t)
			d := newDiskTest(t)
			var back []time.Duration
			for n := 1 + i%step; n <= harness.Rounds(9, 100); n += step {
				back = append(back, d.failAndRepair(t, n, errno))
			}
			harness.WaitForEqualRows(t, harness.ConvergeTimeout, d.POPs...)
			t.Logf("time to recover: %s", harness.Quantiles(back))
			if d.bad.Log.CheckLine("panic") == nil {
				t.Error("it panicked")
			}
		})
	}
}

// diskTest is a mesh of two POPs: bad has a disk that can fail, and good sends it rows.
type diskTest struct {
	*harness.Mesh
	bad, good  *harness.POP
	disk       *harness.IOFaults
	acked      map[string]bool // by id: whether the write was acknowledged
	writeCount int
}

func newDiskTest(t *testing.T, env ...string) *diskTest {
	t.Helper()
	m := harness.PlanMesh(t, 2, append(env, harness.LongConnectTimeout)...)
	d := &diskTest{Mesh: m, good: m.POPs[0], bad: m.POPs[1], disk: harness.InjectFaults(t, m.POPs[1]), acked: map[string]bool{}}
	m.Start(t)
	d.good.SQL(t, harness.InsertSQL(harness.StartBackend(t, "sa-1", "sa").Row()))
	harness.Eventually(t, harness.WaitTimeout, func() error { return d.bad.CheckBackend("", "sa-1") })
	return d
}

// byAPI inserts a row on the bad POP, and records whether that was acknowledged.
func (d *diskTest) byAPI() error {
	d.writeCount++
	id := fmt.Sprintf("api-%d", d.writeCount)
	err := d.bad.Change("POST", "backends", fmt.Sprintf(`{"id":"%s","app":"w","region":"sa","addr":"127.0.0.1:9","healthy":false}`, id))
	d.acked[id] = err == nil
	return err
}

// byOther inserts a row, which gets no clients, on the good POP.
func (d *diskTest) byOther(t *testing.T, id string) {
	t.Helper()
	d.good.SQL(t, "INSERT INTO backends (id, app, region, wg_ip, port, healthy) VALUES ('"+id+"', 'w', 'sa', '127.0.0.1', 9, 0)")
}

// failAndRepair makes the n-th call fail and all after it, and then repairs the disk. It returns how
// long the POP takes to recover.
func (d *diskTest) failAndRepair(t *testing.T, n int, errno syscall.Errno) time.Duration {
	t.Helper()
	d.disk.Arm(n, errno)
	row := 0
	harness.Eventually(t, harness.WaitTimeout, func() error { // rows to apply, until the disk fails
		row++
		d.byOther(t, fmt.Sprintf("row-%d-%d", n, row))
		return d.disk.CheckFailed()
	})
	last := fmt.Sprintf("row-%d-last", n)
	d.byOther(t, last)
	harness.Eventually(t, harness.WaitTimeout, func() error { return d.bad.CheckNotReady("routing.db") })
	if err := d.byAPI(); err == nil {
		t.Errorf("call %d, %v: a write was acknowledged while nothing can be written", n, errno)
	}
	if err := d.bad.CheckBackend("", "sa-1"); err != nil {
		t.Errorf("call %d, %v: %v", n, errno, err)
	}

	d.disk.Repair()
	began := time.Now()
	err := harness.WaitFor(harness.WaitTimeout, func() error {
		if got, err := d.bad.Query("SELECT count(*) FROM backends WHERE id='" + last + "'"); err != nil || got != "1\n" {
			return fmt.Errorf("it has %q of %s: %v", got, last, err)
		}
		return d.bad.CheckReady()
	})
	if err != nil {
		t.Fatalf("call %d, %v: %v%s", n, errno, err, harness.States(d.POPs...))
	}
	took := time.Since(began)
	if err := d.byAPI(); err != nil {
		t.Errorf("call %d, %v: a write afterwards: %v", n, errno, err)
	}
	there := map[string]bool{}
	for id := range strings.FieldsSeq(d.bad.SQL(t, "SELECT id FROM backends WHERE id LIKE 'api-%'")) {
		there[id] = true
	}
	for id, acked := range d.acked {
		switch {
		case acked && !there[id]:
			t.Errorf("call %d, %v: %s was acknowledged and is lost", n, errno, id)
		case !acked && there[id]:
			t.Errorf("call %d, %v: %s was refused and is there", n, errno, id)
		}
	}
	return took
}

// TestFailedSync: while a disk accepts writes but cannot sync them, a change is refused. No
// POP has it then or later, even if the POP is killed.
func TestFailedSync(t *testing.T) {
	needs.Declare(t, needs.Time)
	for _, killed := range []bool{false, true} {
		t.Run(fmt.Sprintf("killed=%v", killed), func(t *testing.T) {
			needs.Declare(t)
			d := newDiskTest(t)
			if err := d.byAPI(); err != nil {
				t.Fatal(err)
			}
			d.disk.FailSyncs(syscall.EIO)
			for range 3 {
				if err := d.byAPI(); err == nil {
					t.Fatal("a write was acknowledged that is not on the disk")
				}
			}
			if killed {
				d.bad.Kill(t)
			}
			d.disk.Repair()
			if killed {
				d.bad.Start(t)
			}
			harness.Eventually(t, harness.WaitTimeout, d.bad.CheckReady)
			if err := d.byAPI(); err != nil {
				t.Errorf("a write afterwards: %v", err)
			}
			harness.WaitForEqualRows(t, harness.ConvergeTimeout, d.POPs...)
			for _, p := range d.POPs {
				if got := p.SQL(t, "SELECT group_concat(id, ' ') FROM (SELECT id FROM backends WHERE id LIKE 'api-%' ORDER BY id)"); got != "api-1 api-5\n" {
					t.Errorf("%s has %q, want what was acknowledged: api-1 api-5", p.Node, got)
				}
			}
		})
	}
}

// TestSlowSync: while each sync takes 300 ms, clients are served as fast as before. Writes are
// acknowledged late, but reach all POPs.
func TestSlowSync(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Time)
	d := newDiskTest(t)
	clients := func(n int) (took []time.Duration) {
		for range n {
			began := time.Now()
			if err := d.bad.CheckBackend("", "sa-1"); err != nil {
				t.Error(err)
			}
			took = append(took, time.Since(began))
		}
		return took
	}
	rounds := harness.Rounds(100, 1000)
	before := clients(rounds)
	d.disk.SlowSync(300 * time.Millisecond)
	ctx, end := context.WithCancel(t.Context())
	var writing sync.WaitGroup
	var acks atomic.Int64
	writing.Go(func() {
		for ctx.Err() == nil {
			if err := d.byAPI(); err != nil {
				t.Error(err)
			}
			acks.Add(1)
		}
	})
	writing.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			if err := d.good.Write(fmt.Sprintf("UPDATE backends SET weight=%d WHERE id='sa-1'", 1+i%2)); err != nil {
				t.Error(err)
			}
		}
	})
	var during []time.Duration
	for acks.Load() < 3 || len(during) < rounds {
		during = append(during, clients(10)...)
	}
	end()
	writing.Wait()
	syncs := d.disk.SlowSync(0)
	t.Logf("clients before: %s; with syncs of 300 ms: %s; %d writes acknowledged, %d syncs", harness.Quantiles(before), harness.Quantiles(during), acks.Load(), syncs)
	if syncs == 0 {
		t.Error("nothing was synced")
	}
	if needs.IsTimed(t) {
		if b, a := quantile(before, 0.99), quantile(during, 0.99); a > 2*b+50*time.Millisecond {
			t.Errorf("clients notice: p99 %s, before %s", a, b)
		}
	}
	harness.WaitForEqualRows(t, harness.WaitTimeout, d.POPs...)
	st, err := harness.GetJSON[api.Status](d.bad, "status")
	if err != nil || !st.Ready {
		t.Errorf("afterwards: %+v, %v", st.Reasons, err)
	}
}

// quantile returns the q-quantile of durations, for comparisons. q is from 0 to 1.
func quantile(d []time.Duration, q float64) time.Duration {
	s := slices.Sorted(slices.Values(d))
	return s[min(len(s)-1, int(q*float64(len(s))))]
}
