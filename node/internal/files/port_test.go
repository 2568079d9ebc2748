package files

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
)

func TestPortHoldsNoSnapshot(t *testing.T) {
	var p port
	b := &mesh.Backend{ID: "site", Files: t.TempDir()}
	p.setBackend(b)
	if served := p.backend.Load(); served == b || *served != *b {
		t.Errorf("responses get %p, want a copy of %p", served, b)
	}
}
