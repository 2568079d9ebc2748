// Package backlog keeps the listen queue of an app on this machine short. Further requests wait at a gate in the POP,
// where a cancelled one costs the app nothing.
//
//	turn, err := gates.Of(backend).Enter(ctx, nil)
//	conn, err := dial()
//	turn.Dialed(err)
//	turn.Responded() // or turn.Left()
//
// A Pacer decides how many requests pass, an Order which ones, and a PoolRule whether their
// connections may stay open. Only Linux tells the length of a listen queue. On other systems all gates stay open.
// A large PHP upload may run although its client has left.
package backlog

import (
	"cmp"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// forgetAfter is the time after which an unused gate may be deleted.
const forgetAfter = time.Minute

// Gates has one gate for each listener. It is safe for concurrent use. The zero value is ready.
type Gates struct {
	Off        atomic.Bool  // all gates are open
	MaxWaiters atomic.Int64 // see Gate.IsFull; 0: any number

	byListener sync.Map // of *Gate, aliases included
	byCookie   sync.Map // of *Gate, the primary ones
	awake      atomic.Int32
	prunedAt   atomic.Int64 // unix ns
}

// listener is a name of a listening socket: a loopback port or a path.
type listener struct {
	addr netip.AddrPort
	path string
}

// listenQueue is what the kernel tells about a listening socket.
type listenQueue struct {
	cookie           uint64 // identifies the socket; a restarted app has a new one
	length, capacity int
}

// listenerOf returns where a backend's app or php-fpm listens, and whether that is on this machine.
func listenerOf(b *mesh.Backend) (l listener, isLocal bool) {
	switch php := strings.TrimPrefix(b.PHP, mesh.SocketPrefix); {
	case b.Through != "" || b.IsDirectory():
	case !b.RunsPHP():
		l = listener{b.Endpoint().Addr, b.Transport.Spec().Socket}
	case strings.HasPrefix(php, "/"):
		l.path = php
	default:
		l.addr, _ = netip.ParseAddrPort(strings.Replace(php, "localhost:", "127.0.0.1:", 1)) // other names get no gate
	}
	return l, l.path != "" || l.addr.Addr().IsLoopback()
}

// Of returns the gate of a backend, or nil if it has none. s may be nil.
func (s *Gates) Of(b *mesh.Backend) *Gate {
	l, isLocal := listenerOf(b)
	if s == nil || !isLocal || s.Off.Load() {
		return nil
	}
	found, ok := s.byListener.Load(l)
	if !ok {
		s.prune(time.Now())
		found, _ = s.byListener.LoadOrStore(l, &Gate{gates: s, listener: l})
	}
	g := found.(*Gate)
	g.backend.Store(b)
	if primary := g.checkedPrimary(); primary != nil {
		primary.backend.Store(b)
		return primary
	}
	return g
}

// prune deletes the unused gates, at most once in forgetAfter.
func (s *Gates) prune(now time.Time) {
	if now.UnixNano()-s.prunedAt.Load() < int64(forgetAfter) {
		return
	}
	s.prunedAt.Store(now.UnixNano())
	s.each(func(g *Gate) {
		if hasState := g.rule.IsAwake() || g.pooling.Starves(now); !hasState && now.Sub(g.usedAt) > forgetAfter {
			g.isPruned = true
			s.byListener.Delete(g.listener)
			s.byCookie.CompareAndDelete(g.cookie, g)
		}
	})
}

// each calls f for each gate, with the gate's mutex locked.
func (s *Gates) each(f func(*Gate)) {
	for _, found := range s.byListener.Range {
		g := found.(*Gate)
		g.mu.Lock()
		f(g)
		g.mu.Unlock()
	}
}

// OverloadedFor returns for how long a backend has had waiters or has hung, short pauses included. It returns 0 if
// that is not so now, or if the clients are patient.
func (s *Gates) OverloadedFor(b *mesh.Backend, now time.Time) time.Duration {
	if s.awake.Load() == 0 {
		return 0
	}
	l, _ := listenerOf(b)
	found, ok := s.byListener.Load(l)
	if !ok {
		return 0
	}
	g := found.(*Gate)
	g = cmp.Or(g.primary.Load(), g)
	g.mu.Lock()
	defer g.mu.Unlock()
	if isBehind := g.waiters.Len() > 0 || g.rule.IsHung(); !isBehind || !g.rule.IsLosing() {
		return 0
	}
	return now.Sub(g.rule.WokeAt())
}

// Overload describes the requests that wait at the gates of one app.
type Overload struct {
	Waiting int
	Lasted  time.Duration
}

// Overloads has an entry for each app with a gate. If apps share a listener, the last one to use it has its waiters.
func (s *Gates) Overloads(now time.Time) map[string]Overload {
	all := map[string]Overload{}
	s.each(func(g *Gate) {
		b := g.backend.Load()
		if b == nil { // Of is about to set it
			return
		}
		o := all[b.App]
		if n := g.waiters.Len(); n > 0 {
			o = Overload{o.Waiting + n, max(o.Lasted, now.Sub(g.rule.WokeAt()))}
		}
		all[b.App] = o
	})
	return all
}
