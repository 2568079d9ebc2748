package mockbackend

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"
)

const (
	readHeaderTimeout = 10 * time.Second
	shutdownTimeout   = 2 * time.Second
	slowTime          = 100 * time.Millisecond
)

// HTTP is the backend of the Rust edgeProxy's integration tests:
//
//	GET /             text about the backend, and what a proxy says about the client
//	GET /health       OK - {id} ({region})
//	GET /api/info     JSON with all data about the backend, and the client's address
//	GET /api/latency  short JSON with the backend's name and time
//	GET /api/slow     after 100 ms, JSON with the number of such requests in flight
type HTTP struct{ backend }

// New returns an HTTP backend. It starts nothing.
func New(cfg Config) (*HTTP, error) {
	b := new(HTTP)
	if err := b.init(cfg); err != nil {
		return nil, err
	}
	return b, nil
}

// Serve answers requests on ln until ctx ends. It then closes ln and all connections, and returns
// nil. Requests for /api/slow can finish first. It returns an error if the listener fails.
func (b *HTTP) Serve(ctx context.Context, ln net.Listener) error {
	var conns sync.WaitGroup
	srv := &http.Server{
		Handler:           b.handler(),
		ReadHeaderTimeout: readHeaderTimeout,
		ConnState: func(_ net.Conn, state http.ConnState) {
			switch state {
			case http.StateNew: // called before the connection's goroutine starts, so Add never races with Wait
				conns.Add(1)
				b.accepted.Add(1)
				b.open.Add(1)
			case http.StateClosed:
				b.open.Add(-1)
				conns.Done()
			}
		},
	}
	release := closeOnDone(ctx, gracefulServer{srv, b})
	err := srv.Serve(listener{ln})
	release()
	_ = srv.Close()
	conns.Wait()
	if ctx.Err() != nil && errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return fmt.Errorf("serve mock backend %s on %s: %w", b.cfg.ID, ln.Addr(), err)
}

// gracefulServer is a server whose Close waits for open requests if one of them is for /api/slow.
type gracefulServer struct {
	server  *http.Server
	backend *HTTP
}

func (s gracefulServer) Close() error {
	if s.backend.slowInFlight.Load() > 0 {
		ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
		defer cancel()
		_ = s.server.Shutdown(ctx) // Close ends the rest
	}
	return s.server.Close()
}

// SetBroken makes the backend respond to all requests with 500, or ends that.
func (b *HTTP) SetBroken(broken bool) { b.broken.Store(broken) }

func (b *HTTP) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", b.root)
	mux.HandleFunc("GET /health", b.health)
	mux.HandleFunc("GET /api/info", b.info)
	mux.HandleFunc("GET /api/latency", b.latency)
	mux.HandleFunc("GET /api/slow", b.slow)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		b.requests.Add(1)
		if b.broken.Load() {
			http.Error(w, b.cfg.ID+" is broken", http.StatusInternalServerError)
			return
		}
		mux.ServeHTTP(w, r)
	})
}

func (b *HTTP) root(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	fmt.Fprintf(w, "Backend: %s\nRegion: %s\nHost: %s\nPort: %d\nYour IP: %s\n",
		b.cfg.ID, b.cfg.Region, b.cfg.Hostname, b.cfg.Port, r.RemoteAddr)
	for _, name := range []string{"X-Forwarded-For", "X-Forwarded-Proto", "Edgeproxy-Country", "Edgeproxy-Pop"} {
		if values := r.Header.Values(name); values != nil {
			fmt.Fprintf(w, "%s: %s\n", name, strings.Join(values, ", "))
		}
	}
}

func (b *HTTP) health(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	fmt.Fprintf(w, "OK - %s (%s)\n", b.cfg.ID, b.cfg.Region)
}

// info is the body of /api/info.
type info struct {
	ID         string  `json:"id"`
	Region     string  `json:"region"`
	Port       int     `json:"port"`
	Hostname   string  `json:"hostname"`
	UptimeSecs float64 `json:"uptime_secs"`
	Requests   int64   `json:"requests"` // including this one
	Accepted   int64   `json:"accepted"` // connections
	Open       int64   `json:"open"`     // connections
	ClientAddr string  `json:"client_addr"`
	Time       string  `json:"time"` // RFC 3339, UTC
}

func (b *HTTP) info(w http.ResponseWriter, r *http.Request) {
	now := b.cfg.Now()
	writeJSON(w, info{
		ID:         b.cfg.ID,
		Region:     b.cfg.Region,
		Port:       b.cfg.Port,
		Hostname:   b.cfg.Hostname,
		UptimeSecs: now.Sub(b.started).Seconds(),
		Requests:   b.Requests(),
		Accepted:   b.Accepted(),
		Open:       b.Open(),
		ClientAddr: r.RemoteAddr,
		Time:       now.UTC().Format(time.RFC3339Nano),
	})
}

// latency is the body of /api/latency.
type latency struct {
	ID     string `json:"id"`
	Region string `json:"region"`
	UnixNS int64  `json:"unix_ns"` // the backend's clock
}

func (b *HTTP) latency(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, latency{ID: b.cfg.ID, Region: b.cfg.Region, UnixNS: b.cfg.Now().UnixNano()})
}

// Slow is the body of /api/slow.
type Slow struct {
	Hostname string `json:"hostname"`
	InFlight int64  `json:"in_flight"` // when this request arrived, including itself
}

func (b *HTTP) slow(w http.ResponseWriter, _ *http.Request) {
	inFlight := b.slowInFlight.Add(1)
	time.Sleep(slowTime)
	b.slowInFlight.Add(-1) // before the response, which lets a proxy send the next request
	writeJSON(w, Slow{Hostname: b.cfg.Hostname, InFlight: inFlight})
}

// writeJSON writes v as JSON. It ignores errors, which mean that the client has closed the
// connection.
func writeJSON(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(v)
}
