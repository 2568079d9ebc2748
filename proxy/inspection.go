package proxy

import (
	"cmp"
	"context"
	"net/netip"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// Connection describes an open connection at the time when the server inspected it.
type Connection struct {
	Client  netip.AddrPort // from the PROXY header if there is one
	App     string         // of the service, or of the backend if the listener serves several apps
	Backend string         // id
	Server  uint64         // differs between two connections to a backend if its address has changed; 0 if it is not known
	Country string         // of the client, ISO 3166-1 alpha-2, or ""
	Reason  route.Reason   // why the client got this backend
	Key     uint64         // the hash of a request's affinity key, or 0
	Started time.Time
	In, Out int64 // bytes from the client and from the backend
}

// inspection is one pass over all open connections.
type inspection struct {
	matches     func(*Connection) bool
	endReason   end            // how to end the matching connections; endOpen: not at all
	onlyStreams bool           // other HTTP requests go on
	listsMany   bool           // found gets room for all connections
	pending     sync.WaitGroup // workers that have not checked all their connections

	mu    sync.Mutex
	found []Connection
}

// add adds connections that were found.
func (v *inspection) add(found []Connection) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.found = append(v.found, found...)
}

func (c *connInfo) connection(in, out int64) Connection {
	return Connection{Client: c.peer, App: cmp.Or(c.service.App, c.backendApp), Backend: c.backendID, Server: c.serverID, Country: c.country, Reason: c.reason, Started: c.started, In: in, Out: out}
}

// Connections returns the open connections for which matches returns true. matches must be quick
// and safe for concurrent use, because workers call it between other work.
func (s *Server) Connections(ctx context.Context, matches func(*Connection) bool) ([]Connection, error) {
	return s.inspect(ctx, &inspection{matches: matches, listsMany: true})
}

// EachConnection is like Connections, but builds no list. If ctx ends, it can return before the last call of fn.
func (s *Server) EachConnection(ctx context.Context, fn func(*Connection)) {
	_, _ = s.inspect(ctx, &inspection{matches: func(c *Connection) bool { fn(c); return false }})
}

// EndReason is the reason why connections are ended.
type EndReason uint8

const (
	ByOperator     EndReason = iota
	BackendOut               // the backend is down or drained
	BackendDrained           // as BackendOut, but HTTP requests that are no streams go on
)

// End ends the open connections for which matches returns true, and returns them. Clients and
// backends see a reset, so that neither takes it for the end of an answer.
func (s *Server) End(ctx context.Context, reason EndReason, matches func(*Connection) bool) ([]Connection, error) {
	why := [...]end{ByOperator: endByOperator, BackendOut: endBackendOut, BackendDrained: endBackendOut}[reason]
	return s.inspect(ctx, &inspection{matches: matches, endReason: why, onlyStreams: reason == BackendDrained})
}

// inspect checks all connections. Only one inspection runs at a time, so that workers have time for
// their clients.
func (s *Server) inspect(ctx context.Context, v *inspection) ([]Connection, error) {
	select {
	case s.inspectSlot <- struct{}{}:
		defer func() { <-s.inspectSlot }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if v.listsMany {
		v.found = make([]Connection, 0, s.Active())
	}
	s.groups.inspect(v)
	s.sessions.each(func(c *session) {
		if c.http != nil {
			c.inspectHTTP(v)
		} else if found := c.connection(c.up.bytes.Load(), c.down.bytes.Load()); v.matches(&found) {
			v.add([]Connection{found})
			if v.endReason != endOpen {
				c.end(v.endReason, true)
			}
		}
	})
	done := make(chan struct{})
	go func() { v.pending.Wait(); close(done) }()
	select {
	case <-done:
		return v.found, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
