//go:build slow

package soak

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// counter is a kind of finding, with the name of the total to which it relates.
type counter struct{ name, total string }

var (
	lostWrites   = counter{"lost writes", "acknowledged writes"}
	doubledPOSTs = counter{"doubled POSTs", "POSTs at backends"}
	splitRooms   = counter{"split rooms", "joins of rooms"}
	passedLimits = counter{"passed limits", "requests under a limit"}
	stoppedJobs  = counter{"stopped jobs", "stop commands"}
	leaks        = counter{"leaks", "checks at rest"}
	counters     = []counter{lostWrites, doubledPOSTs, splitRooms, passedLimits, stoppedJobs, leaks}
)

// features has the totals that show that the traffic has used each feature.
var features = []string{
	lostWrites.total, doubledPOSTs.total, splitRooms.total, stoppedJobs.total,
	"moves of rooms", "waits for a lease", "dropped requests",
	"requests that filled a backend of orders", "requests that filled a backend of shop", "requests that filled a backend of jobs",
	"requests for chat through a second POP", "requests for shop through a second POP", "requests for jobs through a second POP",
}

// finding is one case of a counter.
type finding struct {
	counter counter
	at      time.Time
	text    string
	// excuse returns the reason for which the manual allows the case, or "". It is called at rest, when the history is
	// complete. If it is nil, nothing allows the case.
	excuse func(history) string
}

// journal collects what the clients, the backends and the nemesis see. It is safe for concurrent use.
type journal struct {
	began time.Time

	mu       sync.Mutex
	totals   map[string]int
	posts    map[string]bool // the IDs that have reached a backend
	history  history
	pending  []finding                  // not judged yet
	verdicts map[counter]map[string]int // the number of findings by excuse
}

func newJournal() *journal {
	j := &journal{began: time.Now(), totals: map[string]int{}, posts: map[string]bool{}, verdicts: map[counter]map[string]int{}}
	for _, c := range counters {
		j.verdicts[c] = map[string]int{}
	}
	return j
}

func (j *journal) count(total string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.totals[total]++
}

func (j *journal) total(name string) int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.totals[name]
}

func (j *journal) add(f finding) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.pending = append(j.pending, f)
}

// addPOST notes that a POST has reached a backend. It reports whether one with this ID has before.
func (j *journal) addPOST(id string) (isDoubled bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	isDoubled = j.posts[id]
	j.posts[id] = true
	j.totals[doubledPOSTs.total]++
	return isDoubled
}

// addPeriod notes that a condition has held from a time until now.
func (j *journal) addPeriod(c condition, subject string, from time.Time) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.history = append(j.history, period{c, subject, from, time.Now()})
}

// judge counts the pending findings, and fails the test for each that has no excuse. It prints the first of each counter.
func (j *journal) judge(t *testing.T) {
	const mostPrinted = 20
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, f := range j.pending {
		excuse := ""
		if f.excuse != nil {
			excuse = f.excuse(j.history)
		}
		j.verdicts[f.counter][excuse]++
		if excuse == "" && j.verdicts[f.counter][""] <= mostPrinted {
			t.Errorf("%s: at %s, %s", f.counter.name, clock(f.at), f.text)
		}
	}
	j.pending = nil
}

// progress returns the forbidden cases and the totals so far, in one line.
func (j *journal) progress() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	var parts []string
	for _, c := range counters {
		parts = append(parts, fmt.Sprintf("%d %s in %d %s", j.verdicts[c][""], c.name, j.totals[c.total], c.total))
	}
	return strings.Join(parts, ", ")
}

// report returns the table of the counters, the other totals, and for how much of the time the widest excuses applied.
func (j *journal) report() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	var text strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "\nCOUNTER\tFORBIDDEN\tOF\tALLOWED BY THE MANUAL")
	for _, c := range counters {
		var allowed []string
		for _, excuse := range harness.SortedKeys(j.verdicts[c]) {
			if excuse != "" {
				allowed = append(allowed, fmt.Sprintf("%d (%s)", j.verdicts[c][excuse], excuse))
			}
		}
		fmt.Fprintf(table, "%s\t%d\t%d %s\t%s\n", c.name, j.verdicts[c][""], j.totals[c.total], c.total, strings.Join(allowed, ", "))
	}
	fmt.Fprintln(table)
	for _, name := range harness.SortedKeys(j.totals) {
		if !slices.ContainsFunc(counters, func(c counter) bool { return c.total == name }) {
			fmt.Fprintf(table, "%s\t%d\n", name, j.totals[name])
		}
	}
	for _, c := range []condition{partition, stall} {
		fmt.Fprintf(table, "seconds with %s\t%d of %.0f\n", c, j.history.seconds(c, j.began), time.Since(j.began).Seconds())
	}
	table.Flush()
	return text.String()
}
