package node

import (
	"context"
	"time"

	"github.com/edgeproxy/edgeproxy/acme"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/node/internal/certificates"
	"github.com/edgeproxy/edgeproxy/node/internal/poplist"
)

// acmeMesh implements acme.Mesh.
type acmeMesh struct {
	n    *Node
	http *certificates.HTTPServer
}

// Picture implements acme.Mesh.
func (c acmeMesh) Picture() (p acme.Picture, ok bool) {
	p.Snapshot = c.n.router.Snapshot()
	m := c.n.db.Replication()
	p.HTTP = c.http.Listening()
	if m == nil || !m.Ready() {
		return p, false
	}
	p.Keys, p.Alive = m.PublicKeys(), []string{c.n.self.Node}
	for _, x := range m.POPs().Alive {
		if x.Can(poplist.Certificates) {
			p.Alive = append(p.Alive, x.Name)
		}
	}
	return p, true
}

// Now implements acme.Mesh.
func (c acmeMesh) Now() time.Time { return c.n.meshTime() }

// Write implements acme.Mesh.
func (c acmeMesh) Write(ctx context.Context, change acme.Change) error {
	return c.n.db.Write(ctx, func(tx *sqlite.Tx) error { return certificates.Write(tx, change) })
}
