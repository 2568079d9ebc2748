package proxy

import (
	"cmp"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/memtune"
)

// LimitMemory sizes the cache and the buffers, and refuses the clients that the plan has no room for.
func (s *Server) LimitMemory(p memtune.Plan) {
	s.web.SetMemoryPlan(p)
	s.web.Cache.SetLimit(min(s.settings.Load().CacheBytes, p.Cache))
	s.bodies.LimitMemory(p.Buffers)
}

// Memory returns the present plan, and when a client was last refused for lack of memory.
func (s *Server) Memory() (p memtune.Plan, refusedAt time.Time) {
	m := &s.web.Memory
	return *cmp.Or(m.Plan.Load(), &memtune.NoLimit), *cmp.Or(m.RefusedAt.Load(), &time.Time{})
}
