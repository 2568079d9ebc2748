package harness

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Absent is the value of a row that is not there.
const Absent = -1

// Write is one attempt to write a row, or to delete it (value absent), on one POP.
type Write struct {
	at    time.Duration // since the scenario began
	POP   string
	Row   string
	Value int
	Err   error // nil: acknowledged; else the write may have happened or not
}

// Recorder keeps every write of a scenario. Writes to one row on one POP must not
// overlap. It is safe for concurrent use.
type Recorder struct {
	began time.Time
	acked atomic.Int64

	mu        sync.Mutex
	Writes    []Write
	lastValue int
}

// NextValue returns a value that no other write has, so that a value identifies its write.
func (r *Recorder) NextValue() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lastValue++
	return r.lastValue
}

// record calls f, which makes the write, and records its result.
func (r *Recorder) record(pop, row string, value int, f func() error) error {
	w := Write{at: time.Since(r.began), POP: pop, Row: row, Value: value}
	w.Err = f()
	if w.Err == nil {
		r.acked.Add(1)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.Writes = append(r.Writes, w)
	return w.Err
}

// Counts returns the number of writes and of failed ones, for the log.
func (r *Recorder) Counts() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	refused := 0
	for _, w := range r.Writes {
		if w.Err != nil {
			refused++
		}
	}
	return fmt.Sprintf("%d writes, %d of them refused or without an answer", len(r.Writes), refused)
}

// history lists all writes to a row, one a line, for the log of a failed test.
func (r *Recorder) history(row string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	var b strings.Builder
	for _, w := range r.Writes {
		if w.Row != row {
			continue
		}
		fmt.Fprintf(&b, "\n    %8.3fs %s: ", w.at.Seconds(), w.POP)
		if w.Value == Absent {
			b.WriteString("delete")
		} else {
			fmt.Fprintf(&b, "%d", w.Value)
		}
		if w.Err != nil {
			fmt.Fprintf(&b, " (%.120s)", w.Err)
		}
	}
	return b.String()
}

// possibleValues returns the values that each row can have once all POPs agree. On one
// POP a later write beats an earlier one, so the last acknowledged write of each
// POP can have won. So can each write without an answer. If no write was
// acknowledged, the row can be absent.
func possibleValues(writes []Write) map[string][]int {
	type place struct{ row, pop string }
	last, acked := map[place]int{}, map[string]bool{}
	can := map[string][]int{}
	for _, w := range writes {
		if w.Err != nil {
			can[w.Row] = append(can[w.Row], w.Value)
			continue
		}
		last[place{w.Row, w.POP}], acked[w.Row] = w.Value, true
	}
	for p, v := range last {
		can[p.row] = append(can[p.row], v)
	}
	for row := range can {
		if !acked[row] {
			can[row] = append(can[row], Absent)
		}
	}
	return can
}

// Check compares the rows of a POP with the possible values, and returns a
// description of each fault.
func (r *Recorder) Check(rows map[string]int) (faults []string) {
	r.mu.Lock()
	writes := slices.Clone(r.Writes)
	r.mu.Unlock()
	can := possibleValues(writes)
	wrong := func(what, row string) {
		faults = append(faults, fmt.Sprintf("%s: %s, want one of %d%s", what, row, can[row], r.history(row)))
	}
	for _, row := range SortedKeys(can) {
		have, there := rows[row]
		if !there {
			have = Absent
		}
		if slices.Contains(can[row], have) {
			continue
		}
		switch {
		case !there:
			wrong("lost", row)
		case !slices.ContainsFunc(writes, func(w Write) bool { return w.Row == row && w.Value == have }):
			wrong(fmt.Sprintf("invented %d", have), row)
		case slices.Equal(can[row], []int{Absent}):
			wrong(fmt.Sprintf("resurrected %d", have), row)
		default:
			wrong(fmt.Sprintf("lost a write, back at %d", have), row)
		}
	}
	for _, row := range SortedKeys(rows) {
		if _, known := can[row]; !known {
			faults = append(faults, "invented: "+row)
		}
	}
	return faults
}
