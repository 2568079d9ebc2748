package shares_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

const (
	tick = 5 * time.Millisecond
	// streamTime lets a new process hear its peers before the next fault. It could not know the connections of one that is silent from the start.
	streamTime = 500 * time.Millisecond
)

type world struct {
	random *rand.Rand
	rules  rules
	began  time.Time
	now    time.Time

	homes       int // POPs in the region of the backends, if the app has regional queues; otherwise 0
	limit       int64
	rows        mesh.Rows
	meanHold    time.Duration
	pops        []*pop
	streams     [][]stream // from, to
	hasArrivals bool
	cut         cut
	lastServed  time.Time

	history []string
	failure string
}

// cut parts one POP from all others.
type cut struct {
	pop *pop // nil while there is none
	// A POP does not know of connections on the other side that are younger than this. If the reports expire, it knows of none.
	unknownSince time.Time
}

type pop struct {
	index       int
	incarnation uint64
	burstChance float64    // in each tick
	newest      *process   // nil during a handover or a restart
	older       []*process // that have retired
}

// process is one process of a POP.
type process struct {
	router     *route.Router
	reporter   route.Reporter
	seq        uint64
	nextReport time.Time
	nextPick   time.Time
	waiting    int
	open       []connection

	counted  map[string]int64 // by backend: its slots as the newest process counts them
	isOrphan bool             // the newest process has died
}

type connection struct {
	route.Choice
	since, until time.Time
}

// stream carries the reports of one POP to another one, in order.
type stream struct {
	delay     time.Duration
	downUntil time.Time
	isOpen    bool // its whole report is sent
	inFlight  []reports.Report
}

func newWorld(random *rand.Rand, r rules) *world {
	w := &world{random: random, rules: r, began: time.Unix(1e9, 0), now: time.Unix(1e9, 0)}
	w.limit = []int64{1, 2, 5, 10, 30}[random.IntN(5)]
	w.meanHold = []time.Duration{30 * time.Millisecond, 300 * time.Millisecond, 2 * time.Second}[random.IntN(3)]
	w.rows.Services = [][]any{append([]any{"app"}, make([]any, len(mesh.ServiceColumns)-1)...)}
	for i := range 1 + random.IntN(2) {
		w.rows.Backends = append(w.rows.Backends, []any{fmt.Sprint("b", i), "app", "eu", "192.0.2.1", int64(1 + i), nil, nil, w.limit, w.limit, nil})
	}
	pops := 2 + random.IntN(4)
	for i := range pops {
		w.pops = append(w.pops, &pop{index: i, burstChance: []float64{0, 0.002, 0.02}[random.IntN(3)]})
		w.streams = append(w.streams, make([]stream, pops))
	}
	if random.IntN(3) == 0 {
		w.homes = 1 + random.IntN(pops-1)
		w.rows.NamedOptions = [][]any{{"services/app/http", "1.1"}, {"services/app/regional_queues", "1"}}
	}
	for i, p := range w.pops {
		for j := range i {
			w.streams[i][j].delay = w.between(0, 80*time.Millisecond)
			w.streams[j][i].delay = w.streams[i][j].delay
		}
		w.start(p, nil)
	}
	w.note("%d POPs, %d backends with a limit of %d, held for %v; %d homes", pops, len(w.rows.Backends), w.limit, w.meanHold, w.homes)
	return w
}

func (w *world) between(low, high time.Duration) time.Duration {
	return low + time.Duration(w.random.Int64N(int64(high-low)))
}

// maxQueue returns the most clients that wait at one process.
func (w *world) maxQueue() int { return min(6*int(w.limit), 40) }

func (w *world) note(format string, args ...any) {
	if w.failure == "" {
		w.history = append(w.history, fmt.Sprintf("%8v ", w.now.Sub(w.began))+fmt.Sprintf(format, args...))
	}
}

// processes returns all processes of a POP, the newest last.
func (p *pop) processes() []*process {
	if p.newest == nil {
		return p.older
	}
	return append(slices.Clip(p.older), p.newest)
}

func (w *world) waiting() (n int) {
	for _, p := range w.pops {
		for _, pr := range p.processes() {
			n += pr.waiting
		}
	}
	return n
}

// start gives a POP a new process, which opens its streams a moment later.
func (w *world) start(p *pop, inherited []reports.Report) {
	pr := &process{router: route.NewRouter(affinity.NewAddresses(0, 1))}
	pr.reporter.Divides.Store(true)
	self := mesh.POP{Node: fmt.Sprint(p.index), Region: "eu"}
	if w.homes > 0 && p.index >= w.homes {
		self.Region = "us" // it leaves its share to the homes, and claims the slots for its own clients
	}
	pr.router.Update(mesh.NewSnapshot(self, w.rows, nil), w.now)
	pr.router.SetRoundTrips(map[geo.Region]time.Duration{"eu": 90 * time.Millisecond, "us": 90 * time.Millisecond})
	pr.router.AcceptGuests(true)
	for _, report := range inherited {
		report.IsInherited = true
		pr.router.Learn(report, w.now)
	}
	var peers []string
	for _, other := range w.pops {
		if other != p {
			peers = append(peers, fmt.Sprint(other.index))
			w.breakStreams(p, other, w.between(0, 100*time.Millisecond)+2*w.streams[p.index][other.index].delay)
		}
	}
	pr.router.Unheard().Await(peers, w.now) // after a restart, a real POP waits for its first sync instead
	p.newest = pr
	p.incarnation++
	for _, older := range p.older {
		older.counted = nil
		w.ask(p, older) // a process does that before it accepts clients
	}
}

// breakStreams drops the reports between two POPs for a time. Then each sends a whole report.
func (w *world) breakStreams(a, b *pop, d time.Duration) {
	for _, s := range []*stream{&w.streams[a.index][b.index], &w.streams[b.index][a.index]} {
		s.isOpen, s.inFlight = false, nil
		if until := w.now.Add(d); until.After(s.downUntil) {
			s.downUntil = until
		}
	}
}

func (w *world) pass(d time.Duration) {
	for end := w.now.Add(d); w.now.Before(end) && w.failure == ""; {
		w.now = w.now.Add(tick)
		for _, p := range w.pops {
			w.receive(p)
			w.serve(p)
			w.report(p)
		}
	}
}

func (w *world) receive(p *pop) {
	for from := range w.pops {
		s := &w.streams[from][p.index]
		for len(s.inFlight) > 0 && w.now.Sub(s.inFlight[0].At) >= s.delay {
			if p.newest != nil {
				p.newest.router.Learn(s.inFlight[0], w.now)
			}
			s.inFlight = s.inFlight[1:]
		}
	}
}

func (w *world) report(p *pop) {
	pr := p.newest
	if pr == nil || w.now.Before(pr.nextReport) {
		return
	}
	pr.nextReport = w.now.Add(w.between(0, 2*reports.UrgentEvery)) // a nudge makes it early, and a busy machine late
	send := func(report reports.Report, s *stream) {
		report.POP, report.Incarnation, report.Seq = fmt.Sprint(p.index), p.incarnation, pr.seq
		s.inFlight = append(s.inFlight, report)
	}
	report, isDue := pr.router.Report(&pr.reporter, w.now)
	pr.seq++
	for to, other := range w.pops {
		switch s := &w.streams[p.index][to]; {
		case other == p, other.newest == nil, w.now.Before(s.downUntil):
		case !s.isOpen:
			s.isOpen = true
			send(pr.router.Whole(&pr.reporter, w.now), s)
		case isDue:
			send(report, s)
		}
	}
}

// serve ends connections, brings new clients, and lets the waiting ones pick.
func (w *world) serve(p *pop) {
	all := p.processes()
	if w.hasArrivals && len(all) > 0 && w.random.Float64() < p.burstChance {
		accepting := all[len(all)-1]
		accepting.waiting, accepting.nextPick = min(accepting.waiting+1+w.random.IntN(2*int(w.limit)), w.maxQueue()), w.now
	}
	for _, pr := range all {
		pr.open = slices.DeleteFunc(pr.open, func(c connection) bool {
			if w.now.Before(c.until) {
				return false
			}
			c.Slot.Release(w.now.Sub(c.since))
			pr.nextPick = w.now
			return true
		})
		if !w.now.Before(pr.nextPick) {
			pr.nextPick = w.now.Add(reports.UrgentEvery)
			w.pick(p, pr)
			if pr != p.newest {
				w.ask(p, pr)
			}
		}
	}
	p.older = slices.DeleteFunc(p.older, func(pr *process) bool {
		isDrained := p.newest != nil && pr.waiting == 0 && len(pr.open) == 0
		if isDrained {
			setCounted(p.newest, pr, nil)
		}
		return isDrained
	})
}

func (w *world) pick(p *pop, pr *process) {
	for range pr.waiting {
		c := pr.router.Pick(route.Query{App: "app", Waits: true}, nil, w.now, w.random.Uint64())
		if c.Backend == nil {
			continue
		}
		pr.waiting--
		w.lastServed = w.now
		pr.open = append(pr.open, connection{c, w.now, w.now.Add(w.between(tick, 2*w.meanHold))})
		if !pr.isOrphan {
			w.checkLimit(p, c.Backend.ID)
		}
	}
}

// ask lets an old process report to the newest one, and ask it for permits.
func (w *world) ask(p *pop, older *process) {
	asksNobody := older.isOrphan || w.rules.oldProcessKeepsASlot
	ask := older.router.AskSuccessor(asksNobody, w.now)
	if p.newest == nil || older.isOrphan {
		return
	}
	counts := older.ownConnections()
	for id, n := range ask.Unused {
		counts[id] += n
	}
	setCounted(p.newest, older, counts)
	if asksNobody {
		return
	}
	answer := p.newest.router.GrantPermits(ask, w.now)
	for id, n := range answer.Granted {
		older.counted[id] += n
		older.nextPick = w.now
	}
	older.router.TakePermits(answer, w.now)
}

func (pr *process) ownConnections() map[string]int64 {
	counts := map[string]int64{}
	for _, c := range pr.open {
		counts[c.Backend.ID]++
	}
	return counts
}

// setCounted replaces the slots that the newest process counts for an older one.
func setCounted(newest, older *process, counts map[string]int64) {
	for id, n := range counts {
		newest.router.Slots.Inherit(id, n-older.counted[id])
	}
	for id, n := range older.counted {
		if _, stays := counts[id]; !stays {
			newest.router.Slots.Inherit(id, -n)
		}
	}
	older.counted = counts
}

// checkLimit is called when a POP has opened a connection. It leaves out what the POP cannot know: connections behind a cut
// that were not reported, and those of processes that have lost their successor.
func (w *world) checkLimit(opener *pop, backend string) {
	var open int64
	for _, p := range w.pops {
		isBehindCut := (p == w.cut.pop) != (opener == w.cut.pop)
		for _, pr := range p.processes() {
			for _, c := range pr.open {
				isUnknown := pr.isOrphan || isBehindCut && c.since.After(w.cut.unknownSince)
				if c.Backend.ID == backend && !isUnknown {
					open++
				}
			}
		}
	}
	if open > w.limit && w.failure == "" {
		w.note("POP %d takes a slot", opener.index)
		w.failure = fmt.Sprintf("%s has %d connections: %s", backend, open, w.describe())
	}
}

func (w *world) describe() (text string) {
	for _, p := range w.pops {
		for _, pr := range p.processes() {
			text += fmt.Sprintf("\n  POP %d, newest %v: open %v, %d wait", p.index, pr == p.newest, pr.ownConnections(), pr.waiting)
		}
	}
	return text
}

// upgrade hands a POP over to a new process. The old one keeps its queue, and accepts clients during the handover.
func (w *world) upgrade(p *pop) {
	w.note("POP %d retires", p.index)
	old := p.newest
	inherited := old.router.Reported(w.now)
	if w.rules.successorKnowsNoPeer {
		inherited = nil
	}
	old.router.Retire(w.now)
	earlier := slices.Clone(p.older)
	counted := make([]map[string]int64, len(earlier))
	for i, pr := range earlier {
		counted[i] = pr.counted
	}
	p.newest, p.older = nil, append(p.older, old)
	w.pass(w.between(50*time.Millisecond, 2*time.Second))
	w.note("POP %d has a successor", p.index)
	w.start(p, inherited)
	for _, counts := range counted { // the newest process counts them now
		for id, n := range counts {
			old.router.Slots.Inherit(id, -n)
		}
	}
	w.pass(streamTime)
}

// restart ends all processes of a POP with their connections, and starts a new one. Clients come at once.
func (w *world) restart(p *pop) {
	w.note("POP %d restarts", p.index)
	p.newest, p.older = nil, slices.DeleteFunc(p.older, func(pr *process) bool { return !pr.isOrphan })
	w.pass(w.between(0, 3*time.Second))
	w.start(p, nil)
	p.newest.waiting = w.random.IntN(w.maxQueue())
	w.pass(streamTime)
}

// killNewest is restart without the end of the old processes.
func (w *world) killNewest(p *pop) {
	for _, pr := range p.older {
		pr.isOrphan, pr.counted = true, nil
	}
	w.restart(p)
}

// cutOff parts a POP from all others for a time, and calls during at its start.
func (w *world) cutOff(p *pop, d time.Duration, during func()) {
	w.note("POP %d is cut off for %v", p.index, d)
	end := w.now.Add(d)
	for _, other := range w.pops {
		w.breakStreams(p, other, d)
	}
	w.cut = cut{p, w.now.Add(-2 * reports.Every)}
	expiry := w.now.Add(reports.Lifetime - time.Second)
	during()
	if end.After(expiry) {
		w.pass(expiry.Sub(w.now))
		w.cut.unknownSince = time.Time{}
	}
	w.pass(end.Add(time.Second).Sub(w.now))
	w.cut = cut{}
}

func (w *world) loseReports(a, b *pop, d time.Duration) {
	w.note("POPs %d and %d lose their reports for %v", a.index, b.index, d)
	w.breakStreams(a, b, d)
}
