package upgrade

import (
	"encoding/json"
	"errors"
	"maps"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/sys"
	"github.com/edgeproxy/edgeproxy/mesh/wake"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

// This file counts the connections of the older processes of a POP, which drain after an
// upgrade. They count as connections of this POP: for its own routing, and in what it reports to
// other POPs.
//
//	reporter := upgrade.AnnounceDraining(conn, router, connections) // in an older process, until the next one serves
//	reporter.Drain(onEnd)                                           // from then on, until it has no connections
//
//	var p upgrade.DrainingProcesses // in every newer process
//	p.UseRouter(router)
//	p.UseKeys(keys, readiness)
//	err := p.Start(sockets, &router.Slots, bindings)
//	p.GrantPermits(ctx)
//	n := p.Active()
//	sockets, err = p.Sockets() // for the next process
//	p.StopReading()            // before that one starts to read
//	p.Close()                  // when this one admits no new clients
//
// Each older process sends all its counts a few times a second to a datagram socket. It is passed on
// from process to process, so that after several upgrades the newest one has a socket for each of
// those that still drain. The answers name the connections that must end (see Lost), and give the older
// process slots for its waiting clients (see draining_permits.go).

const (
	firstReportTimeout = 2 * time.Second // its last report may have gone to the process before this one
	reportTimeout      = 5 * time.Second // after this time without a report, the older process and its connections count as ended
	drainingTimeout    = time.Minute     // after which its socket is closed
)

// DrainingProcesses are the older processes that still drain. The zero value has none and is ready for
// Start. It is safe for concurrent use.
type DrainingProcesses struct {
	bindings DrainingBindings // gets the messages of SendClients and SendKeys
	router   *route.Router    // see UseRouter

	keys      *affinity.Table // UseKeys sets these two
	readiness KeyReadiness

	mu      sync.Mutex
	slots   *route.Slots // set by Start
	lost    Lost
	grants  bool // see GrantPermits
	conns   map[net.Conn]*process
	readers sync.WaitGroup
}

// process is the last report of one older process.
type process struct {
	counts  map[string]DrainingCount // as added to slots
	partial map[string]DrainingCount // counts of a list that is not complete yet; nil if there is none
	admits  bool                     // see message.Admits; also true until its first report, because its counts are unknown
	demands []wake.Demand            // as added to the router
	waiting map[string]int64         // the same
	memory  atomic.Int64

	unanswered  uint64        // permits.Ask.Seq of the last Ask before GrantPermits
	grantedIn   uint64        // permits.Ask.Seq of the last answer with permits
	counted     chan struct{} // closed when GrantPermits need not wait for it
	markCounted func()        // closes counted, and may be called again
}

func newProcess() *process {
	counted := make(chan struct{})
	return &process{admits: true, counted: counted, markCounted: sync.OnceFunc(func() { close(counted) })}
}

// Start reads the reports from these sockets until Close, and adds the connections to slots. It
// closes the files.
func (p *DrainingProcesses) Start(sockets []*os.File, slots *route.Slots, bindings DrainingBindings) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.slots, p.bindings, p.conns = slots, bindings, map[net.Conn]*process{}
	for _, f := range sockets {
		conn, err := net.FileConn(f)
		f.Close()
		if err != nil {
			return err
		}
		older := newProcess()
		p.conns[conn] = older
		slots.SetOlderAdmits(true)
		p.readers.Go(func() { p.read(conn, older) })
	}
	return nil
}

// read applies the reports of one older process until it has ended or the socket is closed.
func (p *DrainingProcesses) read(conn net.Conn, older *process) {
	defer older.markCounted()
	buf := make([]byte, 64<<10)
	lastReport := time.Now()
	var lostSentAt time.Time
	var sendsLost bool // for each message of the present list
	for timeout := firstReportTimeout; ; timeout = reportTimeout {
		_ = conn.SetReadDeadline(time.Now().Add(timeout))
		n, err := conn.Read(buf)
		var m message
		switch {
		case err == nil && json.Unmarshal(buf[:n], &m) == nil:
			lastReport = time.Now()
			p.merge(conn, older, m)
			if m.First { // lists come much more often while clients wait, and a Lost makes the process inspect all its connections
				sendsLost = lastReport.Sub(lostSentAt) >= reportInterval/2
			}
			if sendsLost && m.Counts != nil {
				lostSentAt = lastReport
				p.answer(conn, m)
			}
			p.renew(m.Clients, lastReport)
			if m.Demands != nil {
				p.followDemands(conn, older, m.Demands)
			}
			if m.Keys != nil {
				p.bindings.AdoptKeys(m.Keys, lastReport)
			}
			if m.Lookup != nil {
				p.answerLookup(conn, m.Lookup)
			}
		case err == nil:
			continue // not a report
		case errors.Is(err, net.ErrClosed):
			return // the next process reads the reports
		default:
			m.Over = time.Since(lastReport) > drainingTimeout
			p.setCounts(older, nil, false)
		}
		if m.Over {
			p.setCounts(older, nil, false)
			p.mu.Lock()
			delete(p.conns, conn)
			p.mu.Unlock()
			conn.Close()
			return
		}
	}
}

// merge adds one message to the list, and applies the list if it is complete.
func (p *DrainingProcesses) merge(conn net.Conn, older *process, m message) {
	if m.First {
		older.partial = map[string]DrainingCount{}
	}
	if older.partial == nil {
		return // the previous process read the beginning of this list
	}
	for id := range m.Counts {
		older.partial[id] = m.count(id)
	}
	if m.Last {
		older.memory.Store(m.Memory)
		p.applyList(conn, older, older.partial, m)
		older.partial = nil
	}
}

// setCounts replaces the counts of an older process, also in slots. admits says that they can still rise.
func (p *DrainingProcesses) setCounts(older *process, counts map[string]DrainingCount, admits bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.setCountsLocked(older, counts, admits)
}

func (p *DrainingProcesses) setCountsLocked(older *process, counts map[string]DrainingCount, admits bool) {
	for id, n := range counts {
		p.inheritLocked(id, older.counts[id], n)
	}
	for id, n := range older.counts {
		if _, still := counts[id]; !still {
			p.inheritLocked(id, n, DrainingCount{})
		}
	}
	older.counts, older.admits = counts, admits
	if counts == nil { // the process has ended, or is silent
		p.setDemandsLocked(older, nil)
		p.setWaitingLocked(older, nil)
	}
	for _, other := range p.conns {
		admits = admits || other.admits
	}
	p.slots.SetOlderAdmits(admits) // after the counts, which waiting clients then see
}

// inheritLocked applies the change of one count to slots.
func (p *DrainingProcesses) inheritLocked(backend string, from, to DrainingCount) {
	if from != to {
		p.slots.Get(backend).AddStreams(to.Streams.Minus(from.Streams))
		p.slots.Inherit(backend, to.Slots-from.Slots)
		p.slots.Get(backend).LinkSlots().Inherit(to.Links - from.Links)
	}
}

// Active returns the number of connections that the older processes have.
func (p *DrainingProcesses) Active() (n int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, older := range p.conns {
		for _, c := range older.counts {
			n += c.Slots + c.Streams.Free
		}
	}
	return n
}

// Memory returns the bytes that the older processes hold.
func (p *DrainingProcesses) Memory() (bytes int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, older := range p.conns {
		bytes += older.memory.Load()
	}
	return bytes
}

// Sockets returns copies of the sockets for the next process. The caller closes them, also if there is
// an error.
func (p *DrainingProcesses) Sockets() (sockets []*os.File, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for conn := range p.conns {
		f, ferr := sys.CopyDescriptor(conn.(*net.UnixConn))
		if err = errors.Join(err, ferr); ferr == nil {
			sockets = append(sockets, f)
		}
	}
	return sockets, err
}

// StopReading leaves the reports to the next process. The last counts stay in the slots until Close, because this
// process still admits clients.
func (p *DrainingProcesses) StopReading() {
	p.mu.Lock()
	conns := slices.Collect(maps.Keys(p.conns))
	p.mu.Unlock()
	for _, conn := range conns {
		conn.Close()
	}
	p.readers.Wait()
}

// Subtract returns the result of total without the counts of the older processes, which the next process gets from
// their own reports. The counts do not change while total runs.
func (p *DrainingProcesses) Subtract(total func() map[string]DrainingCount) map[string]DrainingCount {
	p.mu.Lock()
	defer p.mu.Unlock()
	counts := total()
	for _, older := range p.conns {
		for id, n := range older.counts {
			if c, ok := counts[id]; ok {
				counts[id] = DrainingCount{Slots: c.Slots - n.Slots, Streams: c.Streams.Minus(n.Streams), Links: c.Links - n.Links}
			}
		}
	}
	return counts
}

// Close stops reading and removes the counts.
func (p *DrainingProcesses) Close() {
	p.StopReading()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, older := range p.conns {
		p.setCountsLocked(older, nil, false)
	}
	p.conns = nil
}
