package leases_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/leases"
)

var seeds = flag.Uint64("seeds", 50, "random histories of TestLimitHoldsInAnyHistory")

const (
	step     = 5 * time.Millisecond
	maxDelay = 200 * time.Millisecond
	// lossGap is the least time between two lost messages of two POPs. With more losses they would be in a partition.
	lossGap = time.Second
)

// world is a mesh with one backend, in virtual time. Messages are delayed, reordered, repeated and lost. No POP sees
// the reports of another one, so only the leases keep the limit.
type world struct {
	rng       *rand.Rand
	now       time.Time
	limit     int64
	isDrained bool
	pops      []*pop
	started   uint64 // processes
	inFlight  []flight
	lostAt    map[[2]string]time.Time
	cut       [2]string // two POPs that lose all messages to each other
	isLAN     bool      // each message arrives at the next step
}

type flight struct {
	from, to string
	body     []byte
	due      time.Time
}

type pop struct {
	*world
	name     string
	exchange *leases.Exchange
	lease    *leases.Lease
	view     leases.View
	learnsAt time.Time // when its view gets the current members
	next     time.Time
	frozen   bool

	clients int64 // that it would like to serve
	usage   leases.Usage
}

func newWorld(seed uint64, pops int, limit int64) *world {
	w := &world{rng: rand.New(rand.NewPCG(seed, 1)), now: time.Unix(1e9, 0), limit: limit, lostAt: map[[2]string]time.Time{}}
	for range pops {
		w.add()
	}
	for _, p := range w.pops {
		p.learnsAt = w.now
	}
	return w
}

func (w *world) add() {
	p := &pop{world: w, name: fmt.Sprint("pop", w.started)}
	w.pops = append(w.pops, p)
	p.start()
	w.changeMembers()
	p.learnsAt = w.now
}

func (w *world) changeMembers() {
	for _, p := range w.pops {
		p.learnsAt = w.now.Add(w.upTo(2 * maxDelay))
	}
}

func (w *world) upTo(d time.Duration) time.Duration { return time.Duration(w.rng.Int64N(int64(d))) }

// start begins a new process. It inherits the connections of the last one, as in an upgrade. The messages in the
// streams to that one are lost, and those from it still arrive.
func (p *pop) start() {
	p.inFlight = slices.DeleteFunc(p.inFlight, func(f flight) bool { return f.to == p.name })
	p.started++
	p.exchange, p.lease, p.next = leases.NewExchange(p), new(leases.Lease), p.now
	p.view = leases.View{Self: leases.Candidate{Name: p.name, Region: "eu"}, Incarnation: p.started, Peers: p.view.Peers,
		Regions: []string{"eu"}, Likely: []string{"db"}}
}

func (p *pop) Backend(string) (leases.Backend, bool) {
	return leases.Backend{Region: "eu", Limit: p.limit, IsLeased: true, Slots: p}, !p.isDrained
}
func (p *pop) Beside(string, *leases.Ledger) int64 { return 0 }
func (p *pop) IsLost(string) bool                  { return false }
func (p *pop) Lease() *leases.Lease                { return p.lease }
func (p *pop) Usage() leases.Usage                 { return p.usage }

func (w *world) find(name string) *pop {
	if i := slices.IndexFunc(w.pops, func(p *pop) bool { return p.name == name }); i >= 0 {
		return w.pops[i]
	}
	return nil
}

func (w *world) lender() *pop { return w.find(w.pops[0].exchange.Lender("eu")) }

func (w *world) send(from string, m leases.Outgoing) {
	if w.isLAN {
		w.inFlight = append(w.inFlight, flight{from, m.To, m.Encode(), w.now})
		return
	}
	pair := [2]string{min(from, m.To), max(from, m.To)}
	if pair == w.cut {
		return
	}
	if w.now.Sub(w.lostAt[pair]) >= lossGap && w.rng.IntN(5) == 0 {
		w.lostAt[pair] = w.now
		return
	}
	for range 1 + w.rng.IntN(10)/9 {
		w.inFlight = append(w.inFlight, flight{from, m.To, m.Encode(), w.now.Add(w.upTo(maxDelay))})
	}
}

func (w *world) deliver(t *testing.T) {
	w.inFlight = slices.DeleteFunc(w.inFlight, func(f flight) bool {
		if f.due.After(w.now) {
			return false
		}
		to := w.find(f.to)
		if to == nil || to.frozen {
			return to == nil
		}
		m, err := leases.Decode(f.body)
		if err != nil {
			t.Fatalf("%s: %v", f.body, err)
		}
		to.exchange.Receive(f.from, m, w.now)
		return true
	})
}

// serve lets clients leave, come and wait, as the picks of package route do.
func (p *pop) serve() {
	if p.usage.Open > p.clients || p.usage.Open > 0 && p.rng.IntN(10) == 0 {
		p.usage.Open = min(p.usage.Open-1, p.clients)
	}
	if p.isDrained {
		return
	}
	admitted := max(min(p.clients, p.lease.Ceiling())-p.usage.Open, 0)
	p.usage.Open, p.usage.Opened = p.usage.Open+admitted, p.usage.Opened+admitted
	for p.lease.Missed() < p.clients-p.usage.Open {
		if p.lease.Miss() {
			p.exchange.Wake()
		}
	}
}

func (p *pop) renew() {
	if !p.learnsAt.IsZero() && !p.now.Before(p.learnsAt) {
		p.learnsAt, p.view.Peers = time.Time{}, nil
		for _, other := range p.pops {
			p.view.Peers = append(p.view.Peers, other.view.Self)
		}
		p.exchange.Wake()
	}
	select {
	case <-p.exchange.Due():
	default:
		if p.now.Before(p.next) {
			return
		}
	}
	var messages []leases.Outgoing
	messages, p.next = p.exchange.Renew(p.view, p.now)
	for _, m := range messages {
		p.send(p.name, m)
	}
}

// held returns the connections that all POPs together could have at this moment.
func (w *world) held() (n int64) {
	for _, p := range w.pops {
		n += max(p.usage.Open, p.lease.Ceiling())
	}
	return n
}

// run lets time pass, and checks that the POPs never hold more than most slots. If bursts is set, clients come and go.
func (w *world) run(t *testing.T, d time.Duration, most int64, bursts bool) {
	t.Helper()
	for range d / step {
		w.now = w.now.Add(step)
		w.deliver(t)
		for _, p := range w.pops {
			if p.frozen {
				continue
			}
			if bursts && w.rng.IntN(200) == 0 {
				p.clients = []int64{0, 0, 0, 1, w.rng.Int64N(w.limit), 2 * w.limit}[w.rng.IntN(6)]
			}
			p.serve()
			p.renew()
		}
		if held := w.held(); held > most {
			t.Fatalf("at %s, %d POPs hold %d slots of %d", w.now.Format("04:05.000"), len(w.pops), held, w.limit)
		}
	}
}

func TestLimitHoldsInAnyHistory(t *testing.T) {
	for seed := range *seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			w := newWorld(seed, 6, []int64{1, 4, 10, 30, 100}[seed%5])
			most := w.limit + max(w.limit/5, 1)
			w.run(t, 6*time.Second, w.limit, true)
			for range 3 {
				w.playEvent(t, most)
				w.run(t, 7*time.Second, most, true)
			}
			w.run(t, 3*time.Second, most, true)
			w.run(t, 2*time.Second, w.limit, true)
			w.checkLonePOP(t)
		})
	}
}

func (w *world) playEvent(t *testing.T, most int64) {
	lender, other := w.lender(), w.pops[w.rng.IntN(len(w.pops))]
	remove := func() { w.pops = slices.DeleteFunc(w.pops, func(p *pop) bool { return p == lender }) }
	switch event := w.rng.IntN(8); event {
	case 0:
		t.Log("the lender dies unnoticed")
		remove()
	case 1:
		t.Log("the lender leaves")
		remove()
		w.changeMembers()
	case 2:
		t.Log("the lender is upgraded")
		lender.start()
	case 3:
		t.Log("another POP is upgraded")
		other.start()
	case 4:
		t.Log("a POP joins")
		w.add()
	case 5:
		t.Log("the lender stalls")
		lender.frozen = true
		w.run(t, w.upTo(3*time.Second), most, true) // after that, the next lender is sure, as in a partition
		lender.frozen = false
	case 6:
		t.Log("one POP loses its way to the lender")
		w.cut = [2]string{min(lender.name, other.name), max(lender.name, other.name)}
		w.run(t, w.upTo(2*time.Second), most, true)
		w.cut = [2]string{}
	case 7:
		t.Log("the backend is drained")
		w.isDrained = true
		w.run(t, w.upTo(3*time.Second), most, true)
		w.isDrained = false
	}
}

// checkLonePOP checks that no slot is lost for good.
func (w *world) checkLonePOP(t *testing.T) {
	for _, p := range w.pops {
		p.clients = 0
	}
	w.run(t, 2*time.Second, w.limit, false)
	lone := w.pops[w.rng.IntN(len(w.pops))]
	lone.clients = 2 * w.limit
	w.run(t, 8*time.Second, w.limit, false) // a lost recall is repeated only in the next round
	if got := lone.lease.Ceiling(); got != w.limit {
		t.Errorf("a lone POP has %d slots of %d", got, w.limit)
	}
}

func TestBusyPOPsTakeTurnsAtOneSlot(t *testing.T) {
	w := newWorld(1, 5, 1)
	for _, p := range w.pops {
		p.clients = 3
	}
	w.run(t, 20*time.Second, 1, false)
	for _, p := range w.pops {
		if p.usage.Opened == 0 {
			t.Errorf("%s has had no turn", p.name)
		}
	}
}

func TestShortDrainStrandsNoReserve(t *testing.T) {
	w := newWorld(1, 6, 100)
	w.run(t, 7*time.Second, 100, false)
	w.isDrained = true
	w.run(t, time.Second, 100, false)
	w.isDrained = false
	for _, p := range w.pops {
		p.view.Likely = nil
	}
	lone := w.pops[0]
	lone.clients, lone.view.InUse = 200, []string{"db"}
	lone.exchange.Wake()
	w.run(t, 3*time.Second, 100, false)
	if got := lone.lease.Ceiling(); got < 80 { // one POP's last ask may be lost
		t.Errorf("a lone POP has %d slots of 100", got)
	}
}

// TestEachNewLenderRisksAFifth lets three lenders follow each other so quickly that all are unsure.
func TestEachNewLenderRisksAFifth(t *testing.T) {
	for seed := range *seeds / 5 {
		w := newWorld(seed, 8, 30)
		w.run(t, 6*time.Second, 30, true)
		for n := int64(1); n <= 3; n++ {
			lender := w.lender()
			w.pops = slices.DeleteFunc(w.pops, func(p *pop) bool { return p == lender })
			w.changeMembers()
			w.run(t, 2*maxDelay+step+w.upTo(time.Second), 30+6*n, true)
		}
		w.run(t, 7*time.Second, 48, true)
		w.run(t, 2*time.Second, 30, true)
	}
}
