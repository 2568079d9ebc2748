package certs

import (
	"context"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/certs/acme"
	"github.com/edgeproxy/edgeproxy/node/internal/datalayer"
)

// aloneAfter is the time after its start from which a POP orders although it has heard no other POP. They may
// be gone for good, and its certificates must be renewed all the same.
const aloneAfter = time.Minute

// Mesh implements acme.Mesh.
type Mesh struct {
	Router  mesh.SnapshotSource
	DB      *datalayer.Database
	HTTP    *HTTPServer
	Time    func() time.Time // of the mesh
	Started time.Time        // of this process

	self      string // name of this POP
	directory string // its tag poptags.ACME
	hasDNS    bool   // it has a DNS provider
}

// Picture implements acme.Mesh.
func (m *Mesh) Picture() (p acme.Picture, ok bool) {
	p.Snapshot, p.HTTP, p.Alive = m.Router.Snapshot(), m.HTTP.Listening(), []string{m.self}
	if m.hasDNS {
		p.WithDNS = []string{m.self}
	}
	r := m.DB.Replication()
	if r == nil {
		return p, false
	}
	pops := r.POPs()
	p.Keys, p.Away = r.PublicKeys(), append(p.Away, pops.Missing...)
	for _, x := range pops.Peers {
		if !x.Alive {
			p.Away = append(p.Away, x.Name)
		} else {
			p.Alive = append(p.Alive, x.Name)
			if x.Tags[poptags.Certs] == poptags.WithDNS {
				p.WithDNS = append(p.WithDNS, x.Name)
			}
			p.MixedDirectories = p.MixedDirectories || x.Tags[poptags.ACME] != m.directory
		}
	}
	for _, x := range pops.WithSelf(pops.Alive) {
		if x.State == steering.Failing {
			p.Failing = append(p.Failing, x.Name)
		}
	}
	return p, r.Ready() || time.Since(m.Started) > aloneAfter
}

// otherDirectories returns the living POPs that say that they use another authority than this one.
func (m *Mesh) otherDirectories() (pops []string) {
	for _, x := range m.DB.POPs().Alive {
		if tag := x.Tags[poptags.ACME]; tag != "" && tag != m.directory {
			pops = append(pops, x.Name)
		}
	}
	return pops
}

// Snapshot implements acme.Mesh.
func (m *Mesh) Snapshot() *mesh.Snapshot { return m.Router.Snapshot() }

// Now implements acme.Mesh.
func (m *Mesh) Now() time.Time { return m.Time() }

// Write implements acme.Mesh.
func (m *Mesh) Write(ctx context.Context, change acme.Change) error {
	return m.DB.Write(ctx, func(tx *sqlite.Tx) error { return write(tx, change) })
}
