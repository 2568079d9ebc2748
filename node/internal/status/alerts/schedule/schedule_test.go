package schedule_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/node/internal/status/alerts/schedule"
)

const minute = time.Minute

// world is a mesh with the receivers team and monitor, in virtual time. A request takes one interval.
type world struct {
	t          *testing.T
	now        time.Time
	pops       []*pop
	findings   []schedule.Finding // at all POPs
	teamIsDown bool
	isGone     bool           // both receivers respond with 404
	inVain     map[string]int // such calls, by receiver
	told       []string
	heartbeats int
}

type pop struct {
	*schedule.Schedule
	side             int // of a partition
	dead, noInternet bool
	hangs            bool // it seems alive, and does nothing
	probeTime        time.Duration
	clock            time.Duration
	own              []schedule.Finding
	inFlight         []func()
}

func (p *pop) restart() {
	p.Schedule, p.inFlight = new(schedule.Schedule), nil
	p.SetReceivers(map[string]schedule.Receiver{"team": {After: minute}, "monitor": {After: minute, Heartbeat: true}})
}

func newWorld(t *testing.T, pops int) *world {
	w := &world{t: t, now: time.Date(2027, 1, 1, 3, 0, 0, 0, time.UTC)}
	for i := range pops {
		w.pops = append(w.pops, new(pop))
		w.pops[i].restart()
	}
	return w
}

func outages(subjects ...string) (all []schedule.Finding) {
	for _, subject := range subjects {
		all = append(all, schedule.Finding{Topic: schedule.NewTopic("outage", subject)})
	}
	return all
}

func (p *pop) reaches(among []*pop) []*pop {
	return slices.DeleteFunc(slices.Clone(among), func(q *pop) bool { return q == p || q.dead || q.side != p.side })
}

func (w *world) run(d time.Duration) {
	for range d / schedule.Interval {
		w.now = w.now.Add(schedule.Interval)
		for i, p := range w.pops {
			if !p.dead && !p.hangs {
				w.look(i, p)
			}
		}
	}
}

func (w *world) look(i int, p *pop) {
	for _, finish := range p.inFlight {
		finish()
	}
	p.inFlight = nil
	v := schedule.View{Now: w.now.Add(p.clock), Elapsed: schedule.Interval, Position: len(p.reaches(w.pops[:i])),
		Alone: len(w.pops) > 1 && len(p.reaches(w.pops)) == 0, Findings: map[string][]schedule.Finding{"team": slices.Concat(w.findings, p.own)}}
	for _, task := range p.Observe(v) {
		w.exchange(p)
		events := p.Untold(task.Receiver, v.Now)
		p.inFlight = append(p.inFlight, func() { w.finish(p, task, events) })
	}
}

func (w *world) finish(p *pop, task schedule.Task, events []schedule.Event) {
	defer p.Done(task.Receiver)
	switch {
	case !task.Probe && len(events) == 0:
	case p.noInternet:
		p.Failed(task.Receiver)
	case w.isGone:
		w.inVain[task.Receiver]++
		p.Gone(task.Receiver)
	case w.teamIsDown && task.Receiver == "team":
		p.Refused(task.Receiver, 0)
	case task.Probe:
		p.Connected(task.Receiver, p.probeTime)
	default:
		for _, e := range events {
			if _, subject := e.Topic.Split(); e.State == schedule.Heartbeat {
				w.heartbeats++
			} else {
				w.told = append(w.told, e.State+" "+subject)
			}
		}
		p.Delivered(task.Receiver, events, w.now.Add(p.clock))
		w.exchange(p)
	}
}

func (w *world) exchange(p *pop) {
	for _, q := range p.reaches(w.pops) {
		if !q.hangs {
			q.Merge(p.Ledger(), w.now.Add(q.clock))
			p.Merge(q.Ledger(), w.now.Add(p.clock))
		}
	}
}

// expect runs with these findings, and checks what the team is told meanwhile.
func (w *world) expect(findings []schedule.Finding, d time.Duration, want string) {
	w.t.Helper()
	w.findings, w.told, w.heartbeats = findings, nil, 0
	if w.run(d); strings.Join(w.told, ", ") != want {
		w.t.Fatalf("%d POPs at %s: told %q, want %q", len(w.pops), w.now.Format(time.TimeOnly), w.told, want)
	}
}

func TestOutageIsToldOnceWhicheverPOPsFail(t *testing.T) {
	needs.Slow(t)
	for pops := 1; pops <= 40; pops += 3 {
		w, random := newWorld(t, pops), rand.New(rand.NewPCG(uint64(pops), 1))
		faulty := random.IntN(pops)
		for _, p := range w.pops[:faulty] {
			*[]*bool{&p.dead, &p.noInternet, &p.hangs}[random.IntN(3)] = true
		}
		turns := time.Duration(faulty+1) * schedule.Turn
		w.expect(outages("db", "shop"), minute, "")
		w.expect(outages("db", "shop"), turns, "begins db, begins shop")
		w.expect(outages("db", "shop"), 11*minute, "")
		w.expect(outages("db"), 2*minute+turns, "ends shop")
		for _, p := range w.pops {
			p.dead, p.noInternet, p.hangs = false, false, false
		}
		w.expect(outages("db"), 11*minute, "")
	}
}

func TestFirstPOPKeepsRestartingWithoutItsFile(t *testing.T) {
	w := newWorld(t, 3)
	for _, want := range []string{"", "begins shop", "", ""} {
		w.pops[0].restart()
		w.expect(outages("shop"), 50*time.Second, want)
	}
	w.expect(outages("shop"), 5*minute, "")
	w.expect(nil, 5*minute, "ends shop")
}

func TestBothSidesOfAPartitionTell(t *testing.T) {
	w := newWorld(t, 3)
	w.pops[0].side = 1
	w.expect(outages("shop"), 5*minute, "begins shop, begins shop")
	w.pops[0].side = 0
	w.expect(nil, 5*minute, "ends shop")
}

func TestOutageLastsWhileOnePOPSeesIt(t *testing.T) {
	w := newWorld(t, 3)
	w.pops[2].own = outages("shop")
	w.expect(nil, time.Hour, "begins shop")
}

func TestRoutineIsNotTold(t *testing.T) {
	w := newWorld(t, 3)
	for range 5 {
		w.expect(outages("deploy"), 40*time.Second, "")
		w.expect([]schedule.Finding{{Topic: "outage reboot", Patient: true}}, 4*minute, "")
		w.expect(nil, 3*minute, "")
	}
}

func TestMutedFindingNeitherBeginsNorEnds(t *testing.T) {
	w, muted := newWorld(t, 1), []schedule.Finding{{Topic: "outage shop", Muted: true}}
	w.expect(muted, time.Hour, "")
	w.expect(outages("shop"), 2*minute, "begins shop")
	w.expect(muted, time.Hour, "")
}

func TestFlickerAndRelapsesMakeFewMessages(t *testing.T) {
	for _, c := range []struct {
		down, up time.Duration
		messages int
	}{{10 * time.Second, minute, 2}, {2 * minute, 5 * minute, 6}, {2 * minute, 20 * minute, 10}} {
		w := newWorld(t, 2)
		for range 20 {
			w.findings = outages("shop")
			w.run(c.down)
			w.findings = nil
			w.run(c.up)
		}
		if w.run(time.Hour); len(w.told) != c.messages {
			t.Errorf("%+v: told %q", c, w.told)
		}
	}
}

func TestPOPThatRegainsItsNetworkTellsNoOldNews(t *testing.T) {
	for offline := 10 * time.Second; offline < 3*minute; offline += schedule.Interval {
		w := newWorld(t, 3)
		p := w.pops[0]
		p.side, p.noInternet, p.own = 1, true, outages("POP b", "POP c", "shop")
		w.expect(nil, offline, "")
		p.noInternet = false
		w.expect(nil, 45*time.Second, "")
		p.side, p.own = 0, outages("shop")
		w.expect(nil, 30*time.Second, "")
	}
}

func TestLastPOPTellsAlthoughItWasOffline(t *testing.T) {
	w := newWorld(t, 2)
	w.pops[0].noInternet, w.pops[1].dead = true, true
	w.expect(outages("POP b"), 5*minute, "")
	w.pops[0].noInternet = false
	w.expect(outages("POP b"), 2*minute, "begins POP b")
}

func TestHeartbeatStopsWhileAMessageIsStuck(t *testing.T) {
	w := newWorld(t, 5)
	w.pops[0].hangs = true
	if w.expect(nil, 10*minute, ""); w.heartbeats < 7 || w.heartbeats > 10 {
		t.Errorf("%d heartbeats in ten minutes", w.heartbeats)
	}
	w.teamIsDown = true
	w.expect(outages("shop"), 3*minute, "")
	if w.expect(outages("shop"), 10*minute, ""); w.heartbeats > 0 || !w.pops[4].Fails("team") {
		t.Errorf("%d heartbeats, or no failure", w.heartbeats)
	}
	w.teamIsDown = false
	if w.run(2 * minute); len(w.told) == 0 || w.heartbeats == 0 || w.pops[4].Fails("team") {
		t.Errorf("after the repair: told %q, %d heartbeats", w.told, w.heartbeats)
	}
}

func TestClockThatWasAheadSilencesNothing(t *testing.T) {
	w := newWorld(t, 1)
	w.pops[0].clock = 1000 * time.Hour
	w.expect(outages("shop"), 2*minute, "begins shop")
	w.pops[0].clock = 0
	if w.expect(nil, 3*minute, "ends shop"); w.heartbeats == 0 {
		t.Error("no heartbeat")
	}
}

func TestManyTopicsAreBoundedAndNotRepeated(t *testing.T) {
	w := newWorld(t, 2)
	for i := range 300 {
		w.findings = append(w.findings, outages(fmt.Sprint(i))...)
	}
	w.run(10 * minute)
	if n := len(w.pops[1].Ledger()["team"].Topics); n != 128 || len(w.told) != n {
		t.Errorf("%d topics, %d events", n, len(w.told))
	}
}

func TestTurnsStandStillInThePauseOfAFlicker(t *testing.T) {
	w := newWorld(t, 8)
	w.expect(outages("shop"), 62*time.Second, "")
	w.expect(nil, 100*time.Second, "")
	w.expect(outages("shop"), 5*minute, "begins shop")
}

func TestNetworkThatReturnsDuringTheProbeTellsNoOldNews(t *testing.T) {
	w := newWorld(t, 2)
	p := w.pops[0]
	p.own, p.probeTime = outages("shop"), 3*time.Second
	w.expect(nil, 30*time.Second, "")
	p.side = 1
	w.expect(nil, 50*time.Second, "")
}

func TestDeletedWebhookIsCalledEverMoreRarely(t *testing.T) {
	w := newWorld(t, 1)
	w.isGone, w.inVain = true, map[string]int{}
	w.expect(nil, 10*minute, "")
	if n := w.inVain["monitor"]; n < 10 {
		t.Errorf("%d heartbeats in 10 minutes", n)
	}
	for _, subject := range []string{"shop", "wiki"} { // the delivery between them resets the pause
		w.isGone, w.inVain = true, map[string]int{}
		w.expect(outages(subject), time.Hour, "")
		if n := w.inVain["team"]; n < 10 || n > 12 {
			t.Errorf("%d calls in an hour", n)
		}
		w.isGone = false
		w.expect(outages(subject), 11*minute, "begins "+subject)
		w.expect(nil, time.Hour, "ends "+subject)
	}
}

func TestMendedWebhookWaitsOutNoPause(t *testing.T) {
	w := newWorld(t, 1)
	w.isGone, w.inVain = true, map[string]int{}
	w.expect(outages("shop"), 30*minute, "")
	w.isGone = false
	w.pops[0].Delivered("team", nil, w.now) // by "alert test"
	w.expect(outages("shop"), 10*time.Second, "begins shop")
}
