package needs

import (
	"errors"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// turn is a running test's share of the budget.
type turn struct {
	ticket   *os.File
	weight   int  // of its needs
	reserves bool // it needs CPU, Quiet, Machine or Exclusive

	mu      sync.Mutex
	pops    int
	yielded bool // its subtests have turns of their own
}

var (
	// turns has the *turn of each running test of this program, by name.
	turns sync.Map
	// queueMu lets only one ordinary test stand in the queue, so that the programs take turns.
	queueMu sync.Mutex
)

// turnOf returns the turn of a test or of its nearest parent that has one, or nil.
func turnOf(name string) *turn {
	for end := len(name); end > 0; end = strings.LastIndex(name[:end], "/") {
		if found, ok := turns.Load(name[:end]); ok {
			return found.(*turn)
		}
	}
	return nil
}

// waitForTurn takes the test's locks and its ticket, and holds them until the test ends.
func waitForTurn(t *testing.T, needs []Need) error {
	locks, weight := reservations(needs)
	reserves := len(locks) > 0 || weight > 0
	if parent := turnOf(t.Name()); parent != nil && !parent.yield() {
		if reserves && parent.weight < wholeMachine {
			return errors.New("the subtest is a part of its parent, so the parent must declare CPU, Quiet, Machine and Exclusive")
		}
		return nil
	}
	for _, name := range locks {
		lock, err := Lock(name)
		if err != nil {
			return err
		}
		t.Cleanup(func() { lock.Close() })
	}
	if !reserves {
		queueMu.Lock()
		defer queueMu.Unlock()
	}
	ticket, err := takeTicket(weight)
	if err != nil {
		return err
	}
	(&turn{ticket: ticket, weight: weight, reserves: reserves}).begin(t)
	return nil
}

// reservations returns the locks in the order in which every test takes them, and the largest weight.
func reservations(needs []Need) (locks []string, weight int) {
	for _, need := range needs {
		weight = max(weight, need.weight)
		if need.lock != "" {
			locks = append(locks, need.lock)
		}
	}
	slices.Sort(locks)
	return slices.Compact(locks), weight
}

// begin makes u the turn of t until t ends.
func (u *turn) begin(t *testing.T) {
	began := time.Now()
	turns.Store(t.Name(), u)
	if u.weight == wholeMachine {
		t.Attr(AttrAlone, "true")
	}
	t.Cleanup(func() {
		turns.Delete(t.Name())
		if u.yielded {
			t.Attr(AttrRan, "0s") // its subtests report their times
			return
		}
		t.Attr(AttrRan, time.Since(began).Round(time.Second).String())
		u.ticket.Close()
	})
}

// yield gives the ticket back if the test only waits for its subtests, and reports whether that is so.
func (u *turn) yield() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.yielded && u.pops == 0 && !u.reserves {
		u.yielded = true
		u.ticket.Close()
	}
	return u.yielded
}

// CountPOP counts a POP against the budget until the test ends. It does not wait.
func CountPOP(t testing.TB) {
	t.Helper()
	if _, benchmark := t.(*testing.B); benchmark {
		return
	}
	u := turnOf(t.Name())
	if u == nil {
		t.Fatal("a test with POPs must begin with needs.Declare")
	}
	u.add(1)
	t.Cleanup(func() { u.add(-1) })
}

func (u *turn) add(pops int) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.pops += pops
	_ = u.ticket.Truncate(int64(max(1, u.weight, u.pops))) // if it fails, more tests run at a time
}
