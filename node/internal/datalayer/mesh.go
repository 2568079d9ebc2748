package datalayer

import (
	"context"
	"errors"
	"net"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/node/internal/replication"
	"github.com/edgeproxy/edgeproxy/proxy/route/escrow"
)

// POPs implements poplist.Source.
func (d *Database) POPs() *poplist.List {
	if r := d.Replication(); r != nil {
		return r.POPs()
	}
	return &poplist.List{}
}

// HasPeers reports whether the mesh has other POPs, or any may come back.
func (d *Database) HasPeers() bool {
	pops, r := d.POPs(), d.Replication()
	return len(pops.Peers)+len(pops.Missing) > 0 || r != nil && len(r.LostPOPs()) > 0
}

// CatchUp waits until the snapshot has the changes of the other POPs. It returns the POPs that have not answered in time.
func (d *Database) CatchUp(ctx context.Context) (silent []string, err error) {
	r, err := d.RequireReplication()
	if err != nil {
		return nil, err
	}
	silent = r.CatchUp(ctx)
	return silent, d.Loader().CatchUp(ctx)
}

// Send sends a message to another POP. It does not wait, and the message may be lost.
func (d *Database) Send(peer, key string, body []byte) {
	if r := d.Replication(); r != nil {
		r.Send(peer, key, body)
	}
}

// OpenLink opens a connection to another POP for clients of this one.
func (d *Database) OpenLink(ctx context.Context, pop string) (net.Conn, error) {
	if r := d.Replication(); r != nil {
		return r.OpenLink(ctx, pop)
	}
	return nil, errors.New("this POP is not part of the mesh")
}

// HasRows returns false while this POP has no rows and waits for those of the other POPs.
func (d *Database) HasRows() bool {
	r := d.Replication()
	return r == nil || r.HasRows()
}

// RightsMesh implements meshwide.EscrowPeers. It needs a replication.
func (d *Database) RightsMesh() escrow.Mesh { return d.Replication().RightsMesh() }

// AnycastTag implements anycast.Mesh.
func (d *Database) AnycastTag() string {
	if r := d.Replication(); r != nil {
		return r.Membership.Anycast()
	}
	return ""
}

// SetAnycastTag implements anycast.Mesh.
func (d *Database) SetAnycastTag(tag string) {
	if r := d.Replication(); r != nil {
		r.Membership.SetAnycast(tag)
	}
}

// RequireReplication returns the current replication, or replication.ErrNoMesh.
func (d *Database) RequireReplication() (*replication.Replication, error) {
	if r := d.Replication(); r != nil {
		return r, nil
	}
	return nil, replication.ErrNoMesh
}

// Paths returns the path to each connected POP, or nil without a mesh.
func (d *Database) Paths() map[string]poplist.Path {
	if r := d.Replication(); r != nil {
		return r.Paths()
	}
	return nil
}
