package web

import (
	"net/http"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/system/memtune"
)

var errMemory = &failure{http.StatusServiceUnavailable, "the proxy is out of memory"}

// Memory is the POP's plan for its memory, and the time at which that has last refused a client.
type Memory struct {
	Plan      atomic.Pointer[memtune.Plan]
	RefusedAt atomic.Pointer[time.Time]
}

// LimitMemory applies a plan. cacheBytes is the cache's own limit.
func (s *Server) LimitMemory(p *memtune.Plan, cacheBytes int64) {
	s.Memory.Plan.Store(p)
	s.Cache.SetLimit(min(cacheBytes, p.Cache))
	s.cfg.Store.LimitMemory(p.Buffers)
}

// Refuses reports whether so many connections, or so many requests on one of them, do not fit.
func (m *Memory) Refuses(connections int64, requests int) bool {
	if p := m.Plan.Load(); p == nil || connections <= p.Connections && requests <= p.Requests {
		return false
	}
	m.RefusedAt.Store(new(time.Now()))
	return true
}
