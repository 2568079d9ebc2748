package escrow

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// testSlots implements Slots: the connections of one POP.
type testSlots struct {
	connections, spare, ended int64
	holding, offered          bool
}

func (p *testSlots) Spare() int64      { return p.spare }
func (p *testSlots) AddRights(n int64) { p.spare += n }
func (p *testSlots) Hold(on bool)      { p.holding = on }
func (p *testSlots) Offer(some bool)   { p.offered = some }

func (p *testSlots) GiveBack(n int64) int64 {
	n = max(0, min(n, p.spare))
	p.spare -= n
	return n
}

func (p *testSlots) Ended() int64 {
	n := p.ended
	p.ended = 0
	return n
}

// open opens a connection if there is a right for it.
func (p *testSlots) open() bool {
	if p.spare <= 0 {
		return false
	}
	p.connections, p.spare = p.connections+1, p.spare-1
	return true
}

// openWithoutRight opens a connection as if there were no limit yet.
func (p *testSlots) openWithoutRight() { p.connections, p.spare = p.connections+1, p.spare-1 }

func (p *testSlots) close() bool {
	if p.connections == 0 {
		return false
	}
	p.connections--
	if p.holding {
		p.ended++
	} else {
		p.spare++
	}
	return true
}

// testPOP is one POP. Its process may be dead.
type testPOP struct {
	name        string
	incarnation uint64
	rights      *Rights // nil if it is dead
	limit       int64
	spareTarget int64
	waiting     int64
	roster      []string
	alive       map[string]uint64 // nil if it can reach all that are alive
	*testSlots
}

type message struct {
	from string
	Message
}

// simulation is a mesh with one backend. The test controls the time and which messages arrive.
type simulation struct {
	now             time.Time
	limit           int64
	pops            []*testPOP
	inFlight        []message
	lastIncarnation uint64
	log             []string
}

const testBackend = "b"

func newSimulation(n int, limit int64) *simulation {
	s := &simulation{now: time.Unix(1e9, 0), limit: limit}
	for i := range n {
		s.pops = append(s.pops, &testPOP{name: fmt.Sprintf("p%d", i), limit: limit, spareTarget: 1})
	}
	for _, pop := range s.pops {
		s.start(pop)
	}
	return s
}

func (s *simulation) logf(format string, args ...any) {
	s.log = append(s.log, s.now.Format("04:05.000 ")+fmt.Sprintf(format, args...))
}

// start starts a POP as a new process. Every POP gets it into its roster.
func (s *simulation) start(pop *testPOP) {
	s.lastIncarnation++
	pop.incarnation, pop.testSlots = s.lastIncarnation, &testSlots{}
	pop.rights = New(pop.name, pop.incarnation)
	pop.roster = nil
	for _, o := range s.pops {
		if o == pop {
			continue
		}
		if o.rights != nil || slices.ContainsFunc(s.pops, func(k *testPOP) bool { return k.rights != nil && slices.Contains(k.roster, o.name) }) {
			pop.roster = append(pop.roster, o.name)
		}
		if o.rights != nil && !slices.Contains(o.roster, pop.name) {
			o.roster = append(o.roster, pop.name)
		}
	}
}

func (s *simulation) kill(pop *testPOP) { pop.rights, pop.testSlots = nil, &testSlots{} }

// forget removes a dead POP from all rosters.
func (s *simulation) forget(pop *testPOP) {
	for _, o := range s.pops {
		o.roster = slices.DeleteFunc(slices.Clone(o.roster), func(name string) bool { return name == pop.name })
	}
}

// pop returns the POP with that name, or nil if there is none.
func (s *simulation) pop(name string) *testPOP {
	for _, pop := range s.pops {
		if pop.name == name {
			return pop
		}
	}
	return nil
}

func (s *simulation) aliveFor(pop *testPOP) map[string]uint64 {
	if pop.alive != nil {
		return pop.alive
	}
	all := map[string]uint64{}
	for _, o := range s.pops {
		if o != pop && o.rights != nil {
			all[o.name] = o.incarnation
		}
	}
	return all
}

func (pop *testPOP) demand() Demand {
	return Demand{Backend: testBackend, Limit: pop.limit, Spare: pop.spareTarget, Waiting: pop.waiting, Urgent: pop.waiting > 0, Slots: pop.testSlots}
}

func (s *simulation) tick(pop *testPOP) {
	if pop.rights == nil {
		return
	}
	pop.rights.SetMesh(Mesh{Roster: pop.roster, Alive: s.aliveFor(pop), Met: true})
	s.send(pop, pop.rights.Tick(s.now, []Demand{pop.demand()}))
}

func (s *simulation) send(pop *testPOP, out []Message) {
	for _, m := range out {
		s.inFlight = append(s.inFlight, message{pop.name, m})
	}
}

func (s *simulation) deliver(l message) {
	if pop := s.pop(l.To); pop != nil && pop.rights != nil {
		s.send(pop, pop.rights.Receive(s.now, l.from, l.Message))
	}
}

// runFor simulates a time in which all messages arrive in order.
func (s *simulation) runFor(duration time.Duration) {
	for end := s.now.Add(duration); s.now.Before(end); s.now = s.now.Add(250 * time.Millisecond) {
		for _, pop := range s.pops {
			s.tick(pop)
		}
		for n := 0; len(s.inFlight) > 0; n++ {
			if n > 10000 {
				panic("the POPs never stop sending: " + s.state())
			}
			l := s.inFlight[0]
			s.inFlight = s.inFlight[1:]
			s.deliver(l)
		}
	}
}

// sums returns the connections and the rights of all POPs that are alive.
func (s *simulation) sums() (connections, rights int64) {
	for _, pop := range s.pops {
		if pop.rights != nil {
			connections += pop.connections
			rights += pop.connections + max(0, pop.testSlots.spare)
		}
	}
	return connections, rights
}

// checkLimit fails the test if connections or rights exceed the limit.
func (s *simulation) checkLimit(t interface{ Fatalf(string, ...any) }) {
	if c, r := s.sums(); c > s.limit || r > s.limit {
		t.Fatalf("%d connections, %d with rights, at most %d are allowed\n%s\n%s", c, r, s.limit, s.state(), strings.Join(s.log, "\n"))
	}
}

func (s *simulation) state() string {
	var text strings.Builder
	for _, pop := range s.pops {
		fmt.Fprintf(&text, "%s life %d roster %v", pop.name, pop.incarnation, pop.roster)
		if pop.rights == nil {
			text.WriteString(" dead\n")
			continue
		}
		fmt.Fprintf(&text, " own %d spare %d", pop.connections, pop.testSlots.spare)
		if b := pop.rights.backends[testBackend]; b != nil {
			fmt.Fprintf(&text, " term %v rights %d kept %v", b.term, b.rights, b.keptLedger)
			if h := b.home; h != nil {
				fmt.Fprintf(&text, " home, granting %v, confirmed version %d of %v", h.granting, h.confirmedVersion, h.ledger)
				for name, p := range h.pops {
					fmt.Fprintf(&text, " %s:%d(want %d)", name, p.granted, p.want)
				}
			}
		}
		text.WriteByte('\n')
	}
	return text.String()
}

// grantingPOPs returns the POPs that grant rights as home.
func (s *simulation) grantingPOPs() (names []string) {
	for _, pop := range s.pops {
		if pop.rights != nil && pop.rights.backends[testBackend].home != nil && pop.rights.backends[testBackend].home.granting {
			names = append(names, pop.name)
		}
	}
	return names
}

// openAll makes a POP open as many connections as it can get rights for.
func (s *simulation) openAll(pop *testPOP) (opened int64) {
	for range 40 {
		for pop.open() {
			opened++
		}
		pop.waiting = 1
		s.runFor(time.Second)
	}
	pop.waiting = 0
	return opened
}

func (s *simulation) expect(t testing.TB, what string, got, want int64) {
	t.Helper()
	if got != want {
		t.Errorf("%s: %d, want %d\n%s", what, got, want, s.state())
	}
}
