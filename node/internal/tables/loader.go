package tables

import (
	"context"
	"errors"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/hostnames"
	"github.com/rs/zerolog"
)

// A Loader reads the routing tables when they change, and publishes a new snapshot, by which
// the POP routes.
//
//	l := tables.NewLoader(tables.LoaderConfig{Self: self}, store, publish, log)
//	err := l.Refresh(ctx)         // publishes the first snapshot
//	l.SetReplication(replication) // unless the database is read-only
//	go l.Run(ctx, time.Minute)    // publishes a snapshot after each change
//	err = l.CatchUp(ctx)          // after a write: returns when routing follows it
//
// If the tables cannot be read, the last good snapshot stays in use, and Err returns the reason. It also
// stays in use while the rows of another POP arrive in parts.
//
// Package crdt/sqlite detects writes and the rows that they changed. Package mesh interprets the rows.

// LoaderConfig configures a Loader.
type LoaderConfig struct {
	Self      mesh.POP
	NoNotices bool                      // only this process writes
	Positions map[geo.Region]geo.Vector // of regions, from the configuration
	States    States                    // may be nil
}

// Update is the result of a read. It must not be changed.
type Update struct {
	Snapshot *mesh.Snapshot
	Orphans  map[string]string // registrations without a backend, each with the POP that received its last heartbeat

	LacksGuards bool // see Replication

	// Rows of tables that are not part of the snapshot.
	PopKeys, WGPops, WGPeers, Purges, Alerts, AlertURLs [][]any
}

// PublishFunc puts a new snapshot into use. It can exclude backends from it, and returns the snapshot
// that is in use, whose problems are then logged. It is never called concurrently. It runs with the
// loader locked, so the only method of the loader that it may call is Signal.
type PublishFunc func(Update) *mesh.Snapshot

// Replication exchanges the rows of the database with the other POPs.
type Replication interface {
	// TakeLocalChanges replicates the changes that this POP or another program has made in the database. It reports
	// whether there were any.
	TakeLocalChanges(ctx context.Context) (bool, error)
	// Telemetry returns the state of all POPs, which is written to tables of the database.
	Telemetry(now time.Time) sqlite.Telemetry
	// Partial reports whether the database has only a part of the rows that another POP is sending.
	Partial() bool
	// LacksGuards reports whether the POP must not begin to serve the rows, because some that restrict access are in quarantine.
	LacksGuards(ctx context.Context) bool
}

// maxPartialWait is how long CatchUp waits for the last part of a sync.
const maxPartialWait = 5 * time.Second

var errPartial = errors.New("this POP is receiving many rows from another POP: the change is stored, and takes effect with them")

// Loader makes snapshots from the tables. It is safe for concurrent use.
type Loader struct {
	store          *sqlite.Store
	self           mesh.POP
	noNotices      bool
	publish        PublishFunc
	states         States
	log            zerolog.Logger
	replication    Replication   // nil without a mesh
	wakeup         chan struct{} // size 1: the tables must be read soon
	loop           loops.Progress
	polls          loops.Span
	telemetryError string // last logged error from writing telemetry

	mu        sync.Mutex                // held during a read and its publication
	positions map[geo.Region]geo.Vector // from the configuration
	reported  map[geo.Region]geo.Vector // from the POPs of each region; these have priority
	problems  map[mesh.Problem]bool     // of the snapshot, all logged
	failure   error                     // why the snapshot may be out of date, or nil
	reads     uint64
	expired   map[string]bool // registered backends whose heartbeats have stopped
	last      lastImage
	rows      sqlite.Checksum // of the rows that were read last

	signalled      atomic.Bool   // the next read must publish a snapshot, even of the same rows
	urgent         atomic.Bool   // the next poll must not yield to another program, because CatchUp was called
	readCommits    atomic.Uint64 // sqlite.Commits.All before the last read
	sentCommits    atomic.Uint64 // sqlite.Commits.Local before the local changes were last taken
	requests       atomic.Uint64 // calls of CatchUp
	servedRequests uint64        // calls of CatchUp that the last read covers; guarded by mu
}

// NewLoader returns a loader that has read nothing yet. It does not close the store.
func NewLoader(cfg LoaderConfig, store *sqlite.Store, publish PublishFunc, log zerolog.Logger) *Loader {
	return &Loader{store: store, self: cfg.Self, noNotices: cfg.NoNotices, positions: cfg.Positions, states: cfg.States,
		publish: publish, log: log, wakeup: make(chan struct{}, 1)}
}

// SetReplication makes Run replicate local changes and write telemetry. Call it before Run.
func (l *Loader) SetReplication(r Replication) { l.replication = r }

// Refresh reads the tables and publishes a snapshot.
func (l *Loader) Refresh(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.refreshLocked(ctx, true)
}

// refreshIfChanged is Refresh, but publishes nothing if the snapshot has the rows already and Signal was
// not called. That is so after CatchUp.
func (l *Loader) refreshIfChanged(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.refreshIfChangedLocked(ctx)
}

func (l *Loader) refreshIfChangedLocked(ctx context.Context) error {
	signalled := l.signalled.Swap(false)
	err := l.refreshLocked(ctx, signalled || l.failure != nil)
	if err != nil && signalled {
		l.signalled.Store(true)
	}
	return err
}

// CatchUp is Refresh for callers that have just written. Concurrent callers share one read
// if they all committed before it began.
func (l *Loader) CatchUp(ctx context.Context) error {
	ticket := l.requests.Add(1)
	if !l.sendRecords(ctx) {
		l.urgent.Store(true)
		l.Written() // Run sends the change to the other POPs meanwhile
	}
	for began := time.Now(); l.partial() && time.Since(began) < maxPartialWait; {
		if !loops.Sleep(ctx, 20*time.Millisecond) {
			break
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.servedRequests >= ticket {
		return nil
	}
	return l.refreshIfChangedLocked(ctx) // Run may have read the write already
}

// sendRecords sends the records of a write that has made them itself, and reports whether it has.
func (l *Loader) sendRecords(ctx context.Context) bool {
	if l.replication == nil || !l.store.WroteRecords() {
		return false
	}
	_, err := l.takeLocalChanges(ctx)
	return err == nil
}

func (l *Loader) takeLocalChanges(ctx context.Context) (found bool, err error) {
	commits := l.store.Commits()
	if found, err = l.replication.TakeLocalChanges(ctx); err == nil {
		l.sentCommits.Store(commits.Local)
	}
	return found, err
}

func (l *Loader) refreshLocked(ctx context.Context, always bool) error {
	requests, commits := l.requests.Load(), l.store.Commits()
	lackedGuards := l.lacksGuards(ctx) // they may be released just after the read
	img, snap, err := l.readWholeLocked(ctx, always)
	if err != nil {
		return err
	}
	l.servedRequests = requests
	l.readCommits.Store(commits.All)
	if snap == nil {
		return nil
	}
	l.reads++
	snap = l.publish(Update{Snapshot: snap, Orphans: l.last.orphaned, PopKeys: img.PopKeys, WGPops: img.WGPops, WGPeers: img.WGPeers, Purges: img.Purges,
		Alerts: img.Alerts, AlertURLs: img.AlertURLs, LacksGuards: lackedGuards || l.lacksGuards(ctx)})
	l.logNewProblemsLocked(hostnames.InvalidRows(snap))
	return nil
}

func (l *Loader) partial() bool { return l.replication != nil && l.replication.Partial() }

func (l *Loader) lacksGuards(ctx context.Context) bool {
	return l.replication != nil && l.replication.LacksGuards(ctx)
}

// readWholeLocked is readLocked, but returns errPartial if rows that belong together may have arrived in part.
func (l *Loader) readWholeLocked(ctx context.Context, always bool) (*sqlite.Image, *mesh.Snapshot, error) {
	if !l.partial() {
		if img, snap, err := l.readLocked(ctx, always); !l.partial() {
			return img, snap, err
		}
	}
	l.forgetLastLocked() // the next read publishes all rows
	return nil, nil, errPartial
}

// logNewProblemsLocked logs the problems that the snapshot before did not have.
func (l *Loader) logNewProblemsLocked(problems []mesh.Problem) {
	logged := l.problems
	l.problems = make(map[mesh.Problem]bool, len(problems))
	for _, problem := range problems {
		if l.problems[problem] = true; logged[problem] {
			continue
		}
		what := "invalid row ignored: "
		if problem.Part {
			what = "invalid field ignored: "
		}
		l.log.Warn().Str("table", problem.Table).Str("row", problem.ID).Str("field", problem.Field).
			Msg(what + strings.ToValidUTF8(problem.Message, "\uFFFD"))
	}
}

// SetPositions changes the positions of regions that come from the configuration, and publishes a
// snapshot with them. If the tables cannot be read, Err returns the reason.
func (l *Loader) SetPositions(ctx context.Context, positions map[geo.Region]geo.Vector) {
	l.mu.Lock()
	l.positions = positions
	l.mu.Unlock()
	if err := l.Refresh(ctx); err != nil {
		l.setFailure(err)
	}
}

// SetReportedPositions changes the positions that the POPs of each region report. They have priority
// over those from the configuration.
func (l *Loader) SetReportedPositions(positions map[geo.Region]geo.Vector) {
	l.mu.Lock()
	changed := !maps.Equal(l.reported, positions)
	l.reported = positions
	l.mu.Unlock()
	if changed {
		l.Signal()
	}
}

// SetExpired sets the registered backends that are out of routing because their heartbeats
// have stopped. It returns those that are new.
func (l *Loader) SetExpired(ids map[string]bool) (added []string) {
	l.mu.Lock()
	changed := !maps.Equal(l.expired, ids)
	for id := range ids {
		if !l.expired[id] {
			added = append(added, id)
		}
	}
	l.expired = ids
	l.mu.Unlock()
	if changed {
		l.Signal()
	}
	return added
}

// Unexpire puts a backend back into routing from the next read on, because it sent a
// heartbeat. It returns true if the backend was out of routing.
func (l *Loader) Unexpire(id string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.expired[id] {
		return false
	}
	l.expired = maps.Clone(l.expired)
	delete(l.expired, id)
	return true
}

// Signal makes Run publish a snapshot soon. Call it when publish would exclude other backends.
func (l *Loader) Signal() {
	l.signalled.Store(true)
	loops.Wake(l.wakeup)
}

// Written makes Run read the tables soon. Call it after a commit, such as of rows from another POP.
func (l *Loader) Written() { loops.Wake(l.wakeup) }

// setFailure records why the snapshot may be out of date, or nil if it is current. It
// returns true if it has just recovered.
func (l *Loader) setFailure(err error) (recovered bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	recovered = err == nil && l.failure != nil
	switch {
	case recovered:
		l.log.Info().Msg("routing database is readable again")
	case err != nil && (l.failure == nil || l.failure.Error() != err.Error()):
		l.log.Error().Err(err).Msg("cannot read the routing database, serving with the last good snapshot of its rows")
	}
	l.failure = err
	return recovered
}

// Err returns why the snapshot may be out of date, or nil. It waits for the end of a read.
func (l *Loader) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failure
}

// countVerified counts a read of the tables that has shown no change since the last one.
func (l *Loader) countVerified() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reads++
}

// Reads returns the number of times that the tables were read. It waits for the end of a read.
func (l *Loader) Reads() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.reads
}

// Lag returns the time by which the snapshot can be behind the database. A slow disk delays polls.
func (l *Loader) Lag() time.Duration { return 2 * l.polls.Takes(time.Now()) }

// Progress returns the progress of Run in the form of loops.Progress.At.
func (l *Loader) Progress() uint64 { return l.loop.At() }
