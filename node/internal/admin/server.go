package admin

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/netx"
	"github.com/rs/zerolog"
)

const (
	maxBody      = 1 << 20          // bytes of a request body
	readTimeout  = 10 * time.Second // for a whole request
	writeTimeout = 2 * time.Minute  // long enough for a CPU profile or an execution trace
	idleTimeout  = 2 * time.Minute
	stopTimeout  = 2 * time.Second // for open requests when Serve stops
)

// ServerConfig configures a Server.
type ServerConfig struct {
	// Node is the name of the POP.
	Node string
	// Token is a bearer token that permits everything. If it is empty, a request without a token has
	// RoleRead. The listener must then be on loopback, which package config ensures.
	Token string
	// RunToken is a second token that permits everything, for the commands of the POP's user.
	RunToken string
	// RunTokenFile is the absolute path of the file with RunToken. GET /health names it if Token is empty.
	RunTokenFile string
	// Ready returns why the POP is not ready, or nothing if it is. It must not block.
	Ready func() (reasons []string)
	// Metrics serves GET /metrics.
	Metrics http.Handler
	// Query runs an SQL statement that only reads. It returns an *api.QueryError or api.ErrUnavailable if it fails.
	Query func(ctx context.Context, sql string) (api.QueryAnswer, error)
	// Certificate returns the certificate for a TLS client. nil: the API supports plain HTTP only.
	Certificate func(*tls.ClientHelloInfo) (*tls.Certificate, error)
	// MaxConnections limits the open connections. A new one replaces the one that has waited longest
	// for a request. 0: no limit.
	MaxConnections int
}

// Server is the HTTP server of the admin API.
//
// GET /health, GET /ready and the web page need no token. All other routes need one, if a token is configured. Without
// a token the server must listen on loopback only. It then checks the headers Host and Origin, so that a web page in a
// browser on the same machine cannot use the API.
type Server struct {
	cfg     ServerConfig
	running *Running
	pop     api.POP // the same as running, unless a test has replaced it
	page    http.Handler
	log     zerolog.Logger
	http    *http.Server

	warnPlaintextOnce sync.Once

	runningQueries chan struct{}   // contains one element for each running query
	stopping       context.Context // canceled by stop, so that watch streams end before the server shuts down
	stop           context.CancelFunc
}

// NewServer returns a server. It handles requests when Serve is called.
func NewServer(cfg ServerConfig, pop *Running, logger zerolog.Logger) *Server {
	s := &Server{cfg: cfg, running: pop, pop: pop, page: webPage(), log: logger, runningQueries: make(chan struct{}, maxQueries)}
	s.stopping, s.stop = context.WithCancel(context.Background())
	s.http = &http.Server{
		Handler:           s.handler(),
		ReadHeaderTimeout: readTimeout,
		ReadTimeout:       readTimeout,
		WriteTimeout:      writeTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    64 << 10,
		ConnContext:       withConn,
		ConnState:         newConnectionLimit(cfg.MaxConnections).onStateChange,
		ErrorLog:          log.New(debugWriter{logger}, "", 0),
	}
	return s
}

// debugWriter logs the errors that net/http reports about single connections, at level debug.
type debugWriter struct{ log zerolog.Logger }

func (d debugWriter) Write(p []byte) (int, error) {
	d.log.Debug().Str("err", strings.TrimSpace(string(p))).Msg("an incoming connection to the admin API failed")
	return len(p), nil
}

// Serve handles requests on ln until ctx ends, and then returns nil. Open requests have stopTimeout
// to finish. Serve closes ln. It returns an error if the listener fails.
func (s *Server) Serve(ctx context.Context, ln net.Listener) error {
	shutdownDone := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(shutdownDone)
		s.stop()
		shutdownCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
		defer cancel()
		if s.http.Shutdown(shutdownCtx) != nil {
			_ = s.http.Close() // for example while a profile is recorded
		}
	})
	if s.cfg.Certificate != nil {
		ln = listenPlainOrTLS(ln, s.cfg.Certificate)
	}
	err := s.http.Serve(ln)
	if !stop() {
		<-shutdownDone
	}
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return fmt.Errorf("cannot serve the API on %s: %w", ln.Addr(), err)
}

// handler returns the handler for all routes, with the checks of tokens and headers.
func (s *Server) handler() http.Handler {
	public := http.NewServeMux() // needs no token, for load balancers and container engines
	public.HandleFunc("GET /health", func(w http.ResponseWriter, _ *http.Request) {
		if s.cfg.Token == "" {
			w.Header().Set(api.HeaderTokenFile, (&url.URL{Path: s.cfg.RunTokenFile}).EscapedPath())
		}
		writeJSON(w, http.StatusOK, map[string]string{"status": "ok"})
	})
	public.HandleFunc("GET /ready", s.ready)
	public.Handle("GET /page/", s.page)

	crossOrigin := http.NewCrossOriginProtection()
	crossOrigin.SetDenyHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		writeError(w, http.StatusForbidden, "", "cross-site request from a browser refused ("+r.Header.Get("Origin")+")")
	}))
	public.Handle("/", s.withPage(crossOrigin.Handler(s.authorize(s.endpoints()))))
	if s.cfg.Token != "" {
		return public
	}
	return s.checkHost(public)
}

// withPage returns a handler that serves the web page if a browser requests /. It passes all other
// requests to next.
func (s *Server) withPage(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/" && r.Method == http.MethodGet && strings.Contains(r.Header.Get("Accept"), "text/html") {
			s.page.ServeHTTP(w, r)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// checkHost returns a handler that rejects requests to a loopback address whose header Host names
// another host. It protects a server without a token against DNS rebinding: a web page in a browser
// on this machine can make its own host name resolve to 127.0.0.1. Requests without a host
// (HTTP/1.0) pass, because browsers do not send them.
func (s *Server) checkHost(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		localAddr, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
		if ok && netx.IsLoopback(localAddr.String()) && r.Host != "" && !netx.IsLoopback(r.Host) {
			writeError(w, http.StatusForbidden, "", fmt.Sprintf("host %q is not this machine: use localhost or 127.0.0.1 in the URL", r.Host))
			return
		}
		next.ServeHTTP(w, r)
	})
}
