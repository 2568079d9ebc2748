package sleepers

import (
	"maps"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/wake"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// Database is the part of a POP that has the rows.
type Database interface {
	// CannotStore reports whether the writes of other POPs fail to be stored, for example because the disk is full.
	CannotStore() bool
	// Republish makes a new snapshot soon, also of the same rows.
	Republish()
}

// States connects a wake.Board to the heartbeats, the reports and the snapshot. It is safe for concurrent use.
type States struct {
	router *route.Router
	db     Database
	news   chan struct{} // wakes Sleepers.Run; size 1

	mu      sync.Mutex
	board   *wake.Board
	rows    mesh.Backends            // of the last call of Apply
	applied map[string]mesh.Override // the same
}

// NewStates returns the states at the POP self, which has heard nothing yet.
func NewStates(self string, router *route.Router, db Database) *States {
	return &States{router: router, db: db, news: make(chan struct{}, 1), board: wake.NewBoard(self)}
}

// Apply returns the snapshot in which the backends that can sleep have their latest states.
func (s *States) Apply(snap *mesh.Snapshot) *mesh.Snapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	s.rows, s.applied = snap.Backends, s.board.Overrides(snap.Backends, s.router.PeerSleepers(now), now)
	if len(s.applied) == 0 {
		return snap
	}
	next := new(*snap)
	next.Backends = snap.Backends.WithOverrides(s.applied)
	return next
}

// Heartbeat implements registry.Sleepers.
func (s *States) Heartbeat(b *mesh.Backend, failing string, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.board.Heartbeat(b, failing, at, time.Now()) {
		loops.Wake(s.news)
	}
}

func (s *States) openQuestion(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.board.OpenQuestion(id)
}

func (s *States) closeQuestion(id string, commandTime time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.board.CloseQuestion(id, commandTime, time.Now())
}

// update renews this POP's report, and has a new snapshot made if a state has changed.
func (s *States) update(now time.Time) {
	cannotStore := s.db.CannotStore()
	s.mu.Lock()
	defer s.mu.Unlock()
	peers := s.router.PeerSleepers(now)
	if !maps.Equal(s.board.Overrides(s.rows, peers, now), s.applied) {
		s.db.Republish()
	}
	s.router.ReportSleepers(s.board.Report(s.rows, peers, now), cannotStore || s.board.LacksRows(now))
}
