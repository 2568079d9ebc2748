package proxy

import (
	"context"

	"github.com/edgeproxy/edgeproxy/internal/dialer"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// Reaches reports whether a connect to a backend succeeds, by the way that a client takes.
func (s *Server) Reaches(ctx context.Context, b *mesh.Backend) bool {
	conn, _, err := s.dialer.Dial(ctx, dialer.To(b))
	if err != nil {
		return false
	}
	conn.Close()
	return true
}
