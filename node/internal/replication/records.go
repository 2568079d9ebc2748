package replication

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/rs/zerolog"
)

// maxRepairs is the maximum number of messages that Repairs returns.
const maxRepairs = 20

// records makes records of local changes, checks and repairs the records in the database, and logs
// that. Check and PurgeDeletes are for one goroutine, the other methods are safe for concurrent
// use.
type records struct {
	store *sqlite.Store
	log   zerolog.Logger

	explained    map[string]bool // rows and triggers of logUnshown
	unreplicable []crdt.Refusal  // rows that no other POP would accept, as last logged
	damaged      []crdt.Key      // records that the last check could not read
	agreement    agreement       // which deletes can be purged next

	// sending is a lock that keeps local changes in their order. Its holder may sleep, so a mutex would stop virtual time.
	sending chan struct{}
	unsent  atomic.Pointer[unsent] // why local changes are not sent

	quarantinedSince atomic.Pointer[time.Time] // nil while the quarantine is empty

	mu      sync.Mutex
	repairs []string // last messages about repairs
}

// newRecords returns the records of an open database.
func newRecords(store *sqlite.Store, log zerolog.Logger) *records {
	return &records{store: store, log: log, sending: make(chan struct{}, 1)}
}

// Check compares the rows with their records. Rows that were changed without the triggers
// count as written now. Damaged records are in the result: the peers have them.
func (r *records) Check(ctx context.Context) (sqlite.Findings, error) {
	found, err := r.check(ctx, r.store.Check)
	for _, key := range found.Restored {
		r.logRepair(shortName(key) + " was damaged, and was restored from its record")
	}
	for _, key := range found.Damaged {
		if !slices.Contains(r.damaged, key) {
			r.logRepair(shortName(key) + ": the row's record is damaged; the other POPs have a copy")
		}
	}
	r.damaged = found.Damaged
	r.logUnshown(found)
	return found, err
}

// CheckTriggers is the part of Check whose time does not grow with the tables.
func (r *records) CheckTriggers(ctx context.Context) error {
	_, err := r.check(ctx, r.store.CheckTriggers)
	return err
}

func (r *records) check(ctx context.Context, run func(context.Context) (sqlite.Findings, error)) (sqlite.Findings, error) {
	for wait := r.store.Yield(ctx); wait > 0 && loops.Sleep(ctx, wait); {
		wait = r.store.Yield(ctx)
	}
	found, err := run(ctx)
	if found.TriggersRestored {
		r.logRepair(fmt.Sprintf("database triggers were missing or changed, and were put back; %d rows that differed are treated as new changes", found.Edited))
	}
	r.logUnreplicable(found.Unfit)
	return found, err
}

// logUnshown logs why rows differ from their records, once for each reason.
func (r *records) logUnshown(f sqlite.Findings) {
	if len(f.Unshown) == 0 || r.explained == nil {
		r.explained = map[string]bool{}
	}
	for _, key := range f.Unshown {
		trigger := f.OwnTriggers[key.Table]
		about := cmp.Or(trigger, shortName(key))
		if r.explained[about] {
			continue
		}
		r.explained[about] = true
		if trigger != "" {
			r.log.Warn().Str("trigger", trigger).Str("table", key.Table).Msg("a custom trigger also changes rows from other POPs, so the rows differ between POPs; add to the trigger: WHEN (SELECT applying FROM crdt_control) = 0")
		} else {
			r.log.Warn().Str("row", about).Msg("cannot write a row to this POP's table, because the row violates an SQL constraint; the other POPs still receive the row")
		}
	}
}

// logUnreplicable logs the rows that stay on this POP if they have changed since the last
// check.
func (r *records) logUnreplicable(rows []crdt.Refusal) {
	if slices.EqualFunc(rows, r.unreplicable, func(a, b crdt.Refusal) bool { return a.Key == b.Key && a.Err.Error() == b.Err.Error() }) {
		return
	}
	r.unreplicable = rows
	for _, row := range rows {
		r.log.Warn().Str("row", shortName(row.Key)).Err(row.Err).Msg("row is not replicated: the other POPs would reject it")
	}
}

func (r *records) logRepair(repair string) {
	r.log.Warn().Str("what", repair).Msg("the periodic database check found a problem")
	r.AddRepair(repair)
}

// AddRepair stores a message about repaired damage for Repairs.
func (r *records) AddRepair(text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.repairs = append(r.repairs, human.Time(time.Now())+" "+text)
	r.repairs = r.repairs[max(0, len(r.repairs)-maxRepairs):]
}

// Repairs returns the last messages about repairs, each with its time.
func (r *records) Repairs() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.repairs)
}

// LogStart logs the state of the database when it was opened, at the start or later.
func (r *records) LogStart(b sqlite.Begun) {
	if b.SameContent {
		r.log.Warn().Msg("the database file was replaced, but the content is unchanged: SQLite may have written the old rows into the new file; if you expected other rows, replace the file again with a fresh copy")
		return
	}
	e := r.log.Info()
	if b.TriggersRestored || b.Crashed > 0 {
		e = r.log.Warn()
	}
	e = e.Str("origin", b.Origin.String())
	if b.Why != "" {
		e = e.Str("why", b.Why)
	}
	for name, n := range map[string]int{"adopted": b.Adopted, "edited": b.Edited, "brought_back": b.Restored, "was_applying": b.Crashed} {
		if n > 0 {
			e = e.Int(name, n)
		}
	}
	e.Bool("new_epoch", b.NewEpoch).Bool("triggers_restored", b.TriggersRestored).Msg("database is ready for replication")
}

// rowName returns the name of a row for people: table/id.
func rowName(k crdt.Key) string {
	columns, err := k.Columns()
	if err != nil || len(columns) == 0 {
		return k.Table + "/?"
	}
	name := k.Table
	for _, c := range columns {
		text, ok := c.Any().(string)
		if !ok {
			text = c.String()
		}
		name += "/" + text
	}
	return name
}

// shortName returns a row's name with at most 100 bytes of it, because an id can have a
// megabyte.
func shortName(k crdt.Key) string {
	const most = 100
	name := rowName(k)
	if len(name) > most {
		name = name[:most] + "…"
	}
	return strings.ToValidUTF8(name, "\uFFFD")
}
