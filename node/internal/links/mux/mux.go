package mux

import (
	"cmp"
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/sys"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/backlog"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
	"github.com/edgeproxy/edgeproxy/proxy/route/linkslots"
	"github.com/rs/zerolog"
	"golang.org/x/time/rate"
)

// Config has the functions that connect to peers and find backends. They must be safe for
// concurrent use.
type Config struct {
	// Open opens an encrypted connection to a peer. The peer must call Serve with its end. A link
	// may have several.
	Open func(ctx context.Context, peer string) (net.Conn, error)
	// Endpoint returns the endpoint of a backend and the timeout to connect to it. It returns an
	// error if peers may not reach a backend with this ID through this POP.
	Endpoint func(id string) (mesh.Endpoint, time.Duration, error)
	// Dialer connects to the backends. It may be nil.
	Dialer *dialer.Dialer
	// Gate returns nil unless all clients of a backend are HTTP/1 requests. It may be nil.
	Gate func(id string) *backlog.Gate
	// Admit takes a slot for a client, and returns the count that has it, or nil if the client needs none. If mayRefuse
	// is set, it returns false for a backend that is full. It may wait for a part of timeout, and may be nil.
	Admit func(id string, mayRefuse bool, timeout time.Duration) (*linkslots.Count, bool)
	// Host serves one HTTP request of a peer, for which this POP takes the slot. ctx ends when the client has left. An
	// error tells the peer that the response is incomplete. Host may be nil.
	Host func(ctx context.Context, stream dialer.GuestStream) error
}

// Stats has counters since the start.
type Stats struct {
	Opened, Served    uint64 // connections that this POP opened through peers, and that it served for peers
	BytesIn, BytesOut uint64 // data of clients, received from peers and sent to peers
}

// Mux opens connections through other POPs, and serves connections for them. Its methods are
// safe for concurrent use.
type Mux struct {
	cfg             Config
	log, sampledLog zerolog.Logger

	opened, served, bytesIn, bytesOut atomic.Uint64
	active                            atomic.Int64 // connections that are served for peers now
	guests                            atomic.Int64 // those of them that Config.Host has

	memory         memory
	warmBudget     *rate.Limiter       // bytes of padding for new links
	bulkWarmBudget *rate.Limiter       // the same for bulk connections
	preferBBR      func(net.Conn) bool // sys.PreferBBR; the lines of tests have no sockets

	mu       sync.Mutex // is locked before the mutex of a link
	peers    map[string]*peer
	relayed  map[*clientConn]destination // the clients of other POPs
	keptOpen []string                    // set by KeepOpen; nil before its first call
	keptWarm []string                    // set by KeepWarm
	retired  bool                        // set by Retire
}

// New returns a Mux without connections. It opens nothing.
func New(cfg Config, log zerolog.Logger) *Mux {
	if cfg.Open == nil {
		cfg.Open = func(context.Context, string) (net.Conn, error) {
			return nil, errors.New("this POP is not configured to open links to other POPs")
		}
	}
	if cfg.Endpoint == nil {
		cfg.Endpoint = func(string) (mesh.Endpoint, time.Duration, error) {
			return mesh.Endpoint{}, 0, errors.New("internal error: this POP cannot look up backends for clients that arrive over a link")
		}
	}
	cfg.Dialer = cmp.Or(cfg.Dialer, new(dialer.Dialer))
	log = log.With().Str("component", "tunnel").Logger()
	return &Mux{
		cfg: cfg, log: log, sampledLog: log.Sample(&zerolog.BurstSampler{Burst: 1, Period: time.Minute}),
		memory: memory{limit: maxMemory}, peers: map[string]*peer{}, relayed: map[*clientConn]destination{},
		warmBudget: newWarmBudget(), bulkWarmBudget: newWarmBudget(), preferBBR: sys.PreferBBR,
	}
}

// Stats returns the counters.
func (t *Mux) Stats() Stats {
	return Stats{Opened: t.opened.Load(), Served: t.served.Load(), BytesIn: t.bytesIn.Load(), BytesOut: t.bytesOut.Load()}
}

// Active returns the number of connections that are served for peers now.
func (t *Mux) Active() int64 { return t.active.Load() }

// Retire refuses new connections of peers, because another process takes over. The peers then use
// a new link, which reaches that process. Open connections continue.
func (t *Mux) Retire() {
	t.mu.Lock()
	t.retired = true
	t.mu.Unlock()
	for _, l := range t.allLinks() {
		l.announceRetirement()
	}
}

// Close closes all links and their connections. What a connection has written before it was closed
// still arrives, unless the peer needs more than 5 s to receive it.
func (t *Mux) Close() {
	t.Keep(func(string) bool { return false })
}

// Keep closes the links with all peers for which known returns false: they are no longer in the
// mesh.
func (t *Mux) Keep(known func(peer string) bool) {
	var closing sync.WaitGroup
	defer closing.Wait()
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, p := range t.peers {
		if !known(name) {
			delete(t.peers, name)
			for _, l := range p.links {
				closing.Go(l.close)
			}
		}
	}
}
