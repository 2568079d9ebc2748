package wake

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// A sleeper's state must reach clients without a disk, and must not outlast its agent. So it also travels in reports,
// which override older rows. A report has only what the rows may lack, so it has no state while all sleepers rest.

const (
	// newsTime is the time for which a new state is reported.
	newsTime = 10 * time.Second
	// rowDelay is the time after which a POP takes it that rows do not reach it. It then asks for all states.
	rowDelay = 3 * time.Second
	// questionGap is the longest time between two questions of a live agent.
	questionGap = 3 * time.Second
	// agentGrace is the time in which an agent can restart, or move to another POP, before its backend is down.
	agentGrace = 5 * time.Second
	// maxClockError is the time by which a state can lie in the future. A later one is from a clock that was wrong.
	maxClockError = time.Second
	// maxStates limits the states in a report.
	maxStates = 256
)

// State is one POP's record of a sleeper: its last reported state, and whether its agent asks that POP.
type State struct {
	POP      string    // that knows it
	ID       string    // of the backend
	Failing  string    // as in mesh.Registration
	Since    time.Time // of the heartbeat with that value, in mesh time
	HasAgent bool      // the agent asks this POP
}

func (s State) isInFuture(meshTime time.Time) bool { return s.Since.Sub(meshTime) > maxClockError }

// Text returns the state without its POP and ID, for a note in a report.
func (s State) Text() string {
	return fmt.Sprintf("%t %d %s", s.HasAgent, s.Since.UnixMilli(), s.Failing)
}

// ParseState is the reverse of Text. It returns false if the text is invalid.
func ParseState(pop, id, text string) (State, bool) {
	hasAgent, rest, _ := strings.Cut(text, " ")
	since, failing, isComplete := strings.Cut(rest, " ")
	ms, err := strconv.ParseInt(since, 10, 64)
	state := State{POP: pop, ID: id, Failing: failing, Since: time.UnixMilli(ms), HasAgent: hasAgent == "true"}
	return state, isComplete && err == nil && len(failing) <= mesh.MaxFailing
}

// Peers holds the states and flags from the current reports of the other POPs.
type Peers struct {
	States    []State
	LacksRows bool            // one of them asks for all states
	Heard     map[string]bool // the names of all that have a current report
	HasOlder  bool            // a POP is not upgraded yet, so it may have an agent and not report that
}

// Board merges the rows, the heartbeats of this POP's agents and the reports of other POPs. It is not safe for concurrent use.
type Board struct {
	self        string
	agents      map[string]*agent        // by the ID of the backend
	ahead       map[string]mesh.Override // the states that are newer than their rows
	absentSince map[string]time.Time     // since when no POP has had a sleeping backend's agent
	lacksRows   bool
}

// agent holds the last state and the open questions of one agent at this POP.
type agent struct {
	state     State     // from its heartbeats; Since is zero until one has brought a change
	changedAt time.Time // when that one came
	questions int       // that are open
	dueAt     time.Time // of the next question, if none is open
}

func (a *agent) isPresent(now time.Time) bool {
	if a == nil {
		return false
	}
	return a.questions > 0 || now.Before(a.dueAt)
}

// NewBoard returns the board of the POP self, which has heard nothing yet.
func NewBoard(self string) *Board { return &Board{self: self, agents: map[string]*agent{}} }

func (b *Board) agentOf(id string) *agent {
	if b.agents[id] == nil {
		b.agents[id] = &agent{state: State{POP: b.self, ID: id}}
	}
	return b.agents[id]
}

// OpenQuestion records that an agent waits for a step, until CloseQuestion.
func (b *Board) OpenQuestion(id string) { b.agentOf(id).questions++ }

// CloseQuestion records the end of a question. commandTime is the time that the agent may spend on its step.
func (b *Board) CloseQuestion(id string, commandTime time.Duration, now time.Time) {
	a := b.agentOf(id)
	a.questions, a.dueAt = a.questions-1, now.Add(max(commandTime, questionGap))
}

// Heartbeat records what an agent has sent at stamp, in mesh time. backend is its row with the overrides. Heartbeat
// reports whether that changes the state of a backend that can sleep.
func (b *Board) Heartbeat(backend *mesh.Backend, failing string, stamp, now time.Time) (isChange bool) {
	r, a := backend.Registration, b.agents[backend.ID]
	canSleep := a != nil || backend.IsStopped() || backend.WithFailing(failing).Sleeps()
	if !canSleep {
		return false
	}
	a = b.agentOf(backend.ID)
	differsFromSnapshot := failing != r.Failing && !backend.LacksAgent()
	if !differsFromSnapshot && failing == a.newest(r.Row()).Failing {
		return false
	}
	a.state.Failing, a.state.Since, a.changedAt = failing, time.UnixMilli(stamp.UnixMilli()), now
	return true
}

// newest returns the agent's last state, or that of the row if that is not older.
func (a *agent) newest(row *mesh.Registration) State {
	if a.state.Since.After(row.Heartbeat) {
		return a.state
	}
	return State{POP: a.state.POP, ID: a.state.ID, Failing: row.Failing, Since: row.Heartbeat}
}

// Overrides returns the states that differ from the rows, by ID. That of a sleeping backend whose agent no POP has
// had for some seconds is mesh.NoAgent. Call it at least once a second, because it measures that time.
func (b *Board) Overrides(rows mesh.Backends, peers Peers, now, meshTime time.Time) map[string]mesh.Override {
	b.forgetOld(rows, now, meshTime)
	states := slices.Concat(b.ownStates(rows, now), peers.States)
	for id, o := range b.ahead { // a state outlasts its report, or a row that is known to be wrong would count again
		states = append(states, State{ID: id, Failing: o.Failing, Since: o.Since})
	}
	b.ahead, b.lacksRows = newerThanRows(rows, states, meshTime), false
	for _, o := range b.ahead {
		b.lacksRows = b.lacksRows || meshTime.Sub(o.Since) > rowDelay
	}
	overrides := maps.Clone(b.ahead)
	if peers.HasOlder {
		b.absentSince = nil
		return overrides
	}
	absentSince := map[string]time.Time{}
	for _, backend := range withoutAgent(rows.WithOverrides(overrides), states, peers.Heard) {
		absentSince[backend.ID] = cmp.Or(b.absentSince[backend.ID], now)
		if now.Sub(absentSince[backend.ID]) > agentGrace {
			overrides[backend.ID] = mesh.Override{Failing: mesh.NoAgent, Since: backend.Registration.StateTime()}
		}
	}
	b.absentSince = absentSince
	return overrides
}

// newerThanRows returns the newest state of each backend, unless its row is as new.
func newerThanRows(rows mesh.Backends, states []State, meshTime time.Time) map[string]mesh.Override {
	newest := map[string]mesh.Override{}
	for _, s := range states {
		r := registrationOf(rows, s.ID)
		if r == nil || s.isInFuture(meshTime) {
			continue
		}
		if s.Since.After(r.Heartbeat) && s.Since.After(newest[s.ID].Since) {
			newest[s.ID] = mesh.Override{Failing: s.Failing, Since: s.Since}
		}
	}
	return newest
}

// withoutAgent returns the sleeping backends whose agent asks no POP that is heard. The POP in a backend's row has the
// agent unless it reports the opposite. Any other POP reports that it has.
func withoutAgent(backends mesh.Backends, states []State, heard map[string]bool) (found []*mesh.Backend) {
	hasAgent, isDenied := map[string]bool{}, map[string]bool{}
	for _, s := range states {
		if s.HasAgent {
			hasAgent[s.ID] = true
		} else if r := registrationOf(backends, s.ID); r != nil && r.POP == s.POP {
			isDenied[s.ID] = true
		}
	}
	for b := range backends.Where(mesh.Wakeable).All() {
		isAtPOPOfRow := heard[b.Registration.POP] && !isDenied[b.ID]
		if !hasAgent[b.ID] && !isAtPOPOfRow {
			found = append(found, b)
		}
	}
	return found
}

// LacksRows reports whether this POP depends on the states in reports, as of the last call of Overrides.
func (b *Board) LacksRows() bool { return b.lacksRows }

// Report returns the states for this POP's report. If they are too many, those that correct a row about the agent
// come first, and then the latest changes.
func (b *Board) Report(rows mesh.Backends, peers Peers, now time.Time) []State {
	var corrections, others []State
	for _, s := range b.ownStates(rows, now) {
		a := b.agents[s.ID]
		isNews := a != nil && now.Sub(a.changedAt) < newsTime
		switch rowNamesThisPOP := registrationOf(rows, s.ID).POP == b.self; {
		case s.HasAgent != rowNamesThisPOP:
			corrections = append(corrections, s)
		case isNews, peers.LacksRows, b.lacksRows:
			others = append(others, s)
		}
	}
	latestFirst := func(x, y State) int { return cmp.Or(y.Since.Compare(x.Since), cmp.Compare(x.ID, y.ID)) }
	slices.SortFunc(corrections, latestFirst)
	slices.SortFunc(others, latestFirst)
	states := append(corrections, others...)
	return states[:min(len(states), maxStates)]
}

// ownStates returns the states of this POP's agents, and of the sleeping backends whose rows name this POP.
func (b *Board) ownStates(rows mesh.Backends, now time.Time) (all []State) {
	for id, a := range b.agents {
		if r := registrationOf(rows, id); r != nil {
			s := a.newest(r)
			s.HasAgent = a.isPresent(now)
			all = append(all, s)
		}
	}
	for backend := range rows.Where(mesh.Wakeable).All() {
		if r := backend.Registration; r.POP == b.self && b.agents[backend.ID] == nil {
			all = append(all, State{POP: b.self, ID: backend.ID, Failing: r.Failing, Since: r.Heartbeat})
		}
	}
	return all
}

// forgetOld drops the agents that are gone, unless their last state is not in a row yet.
func (b *Board) forgetOld(rows mesh.Backends, now, meshTime time.Time) {
	for _, a := range b.agents {
		if a.state.isInFuture(meshTime) {
			a.state.Since = time.Time{}
		}
	}
	maps.DeleteFunc(b.agents, func(id string, a *agent) bool {
		r := registrationOf(rows, id)
		isUnstored := r != nil && a.state.Since.After(r.Heartbeat)
		return !a.isPresent(now) && !isUnstored && now.Sub(a.changedAt) > newsTime
	})
}

func registrationOf(rows mesh.Backends, id string) *mesh.Registration {
	if b := rows.Get(id); b != nil {
		return b.Registration
	}
	return nil
}
