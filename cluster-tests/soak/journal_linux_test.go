//go:build slow

package soak

import (
	"fmt"
	"slices"
	"strings"
	"sync"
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
	fallbacks    = counter{"fallbacks", "requests for model at backends"}
	lostClients  = counter{"lost clients", "requests at POPs"}
	failedChecks = counter{"failed checks", "checks of faults"}
	leaks        = counter{"leaks", "checks at rest"}
	counters     = []counter{lostWrites, doubledPOSTs, splitRooms, passedLimits, stoppedJobs, fallbacks, lostClients, failedChecks, leaks}
)

// allowances has all that the rules of each counter can return, so that the table also shows the unused ones.
var allowances = map[counter][]string{
	splitRooms:   {byPartition, byOldRow},
	passedLimits: {bySide, byFrozenSide, byLender, byUpgraded},
	stoppedJobs:  {byDeadPOP, byCutOffPOP},
	fallbacks:    {byOutage, byPartition},
	lostClients:  {byAbsentPOP},
}

// features has the totals that show that the traffic has used each feature.
var features = []string{
	lostWrites.total, doubledPOSTs.total, splitRooms.total, stoppedJobs.total,
	"moves of rooms", "waits for a lease", "dropped requests",
	"requests that filled a backend of orders", "requests that filled a backend of shop", "requests that filled a backend of jobs",
	"requests that filled a backend of builds", "requests that filled a backend of db", "requests that the fallback served",
	"requests for chat through a second POP", "requests for shop through a second POP", "requests for jobs through a second POP",
}

// finding is one case of a counter.
type finding struct {
	counter counter
	subject string // findings with one subject that follow each other closely probably have one cause
	at      time.Time
	text    string
	// allowance returns the name of the allowance for the case, or "". It is called after a round, when the history is
	// complete. If it is nil, nothing allows the case.
	allowance func(history) string
}

func (f finding) String() string {
	return fmt.Sprintf("%s: at %s, %s", f.counter.name, clock(f.at), f.text)
}

// event is a line of the soak's log.
type event struct {
	at   time.Time
	text string
}

func (e event) String() string { return clock(e.at) + " " + e.text }

// journal collects what the clients, the backends and the nemesis see. It is safe for concurrent use.
type journal struct {
	began time.Time

	mu       sync.Mutex
	totals   map[string]int
	posts    map[string]bool // the IDs that have reached a backend
	history  history
	events   []event
	pending  []finding                  // not judged yet
	verdicts map[counter]map[string]int // the number of findings by allowance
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

// begin notes a period that lasts from now until end is called.
func (j *journal) begin(p period) (end func()) {
	j.mu.Lock()
	defer j.mu.Unlock()
	p.from = time.Now()
	p.to = p.from.Add(24 * time.Hour) // a fatal error can leave it open
	i := len(j.history)
	j.history = append(j.history, p)
	return func() {
		j.mu.Lock()
		defer j.mu.Unlock()
		j.history[i].to = time.Now()
	}
}

func (j *journal) addPeriod(p period) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.history = append(j.history, p)
}

func (j *journal) addEvent(e event) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.events = append(j.events, e)
}

// eventsAround returns the lines of the log that can explain a finding, and the stalls just before it.
func (j *journal) eventsAround(at time.Time) string {
	const before, after = 30 * time.Second, 3 * time.Second
	j.mu.Lock()
	defer j.mu.Unlock()
	var text strings.Builder
	for _, e := range j.events {
		if e.at.After(at.Add(-before)) && e.at.Before(at.Add(after)) {
			fmt.Fprintln(&text, " ", e)
		}
	}
	for _, stall := range j.history.find(stalled, at, lenderTime) {
		fmt.Fprintf(&text, "  %s %s stalls for %.1f s\n", clock(stall.from), stall.subject, stall.to.Sub(stall.from).Seconds())
	}
	return text.String()
}

// judge counts the pending findings, and returns those that nothing allows, in the order of their times.
func (j *journal) judge() (forbidden []finding) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, f := range j.pending {
		allowance := ""
		if f.allowance != nil {
			allowance = f.allowance(j.history)
		}
		j.verdicts[f.counter][allowance]++
		if allowance == "" {
			forbidden = append(forbidden, f)
		}
	}
	j.pending = nil
	slices.SortFunc(forbidden, func(a, b finding) int { return a.at.Compare(b.at) })
	return forbidden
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

// report returns the table of the counters, the other totals, and for how much of the time the mesh was partitioned.
func (j *journal) report() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	var text strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "\nCOUNTER\tFORBIDDEN\tOF\tALLOWED BY THE DESIGN")
	for _, c := range counters {
		var allowed []string
		for _, allowance := range allowances[c] {
			allowed = append(allowed, fmt.Sprintf("%d (%s)", j.verdicts[c][allowance], allowance))
		}
		fmt.Fprintf(table, "%s\t%d\t%d %s\t%s\n", c.name, j.verdicts[c][""], j.totals[c.total], c.total, strings.Join(allowed, ", "))
	}
	fmt.Fprintln(table)
	for _, name := range harness.SortedKeys(j.totals) {
		if !slices.ContainsFunc(counters, func(c counter) bool { return c.total == name }) {
			fmt.Fprintf(table, "%s\t%d\n", name, j.totals[name])
		}
	}
	fmt.Fprintf(table, "seconds in a partition\t%d of %.0f\n", j.history.partitionedSeconds(j.began), time.Since(j.began).Seconds())
	table.Flush()
	return text.String()
}
