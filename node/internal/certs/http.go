package certs

import (
	"net/http"
	"sync/atomic"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// HTTPServer answers certificate authorities at port 80, and redirects clients. Package listeners opens
// the port, and the proxy reads its requests. It implements listeners.HTTPServer.
type HTTPServer struct {
	router    mesh.SnapshotSource
	handler   http.Handler
	listening atomic.Bool
}

// NewHTTPServer returns a server that gets its handler from LoadOrdered.
func NewHTTPServer(router mesh.SnapshotSource) *HTTPServer {
	return &HTTPServer{router: router}
}

// Listening reports whether the port is open.
func (h *HTTPServer) Listening() bool { return h.listening.Load() }

// SetListening implements listeners.HTTPServer.
func (h *HTTPServer) SetListening(open bool) { h.listening.Store(open) }

// AdmitsDenied implements proxy.Handler. It reports whether an authority is checking a name: its
// addresses are unknown, so an allow list would prevent every renewal.
func (h *HTTPServer) AdmitsDenied() bool {
	return h.router.Snapshot().Certs.HasChallenges()
}

// ServeHTTP implements proxy.Handler.
func (h *HTTPServer) ServeHTTP(w http.ResponseWriter, r *http.Request) { h.handler.ServeHTTP(w, r) }
