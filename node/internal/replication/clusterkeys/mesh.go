package clusterkeys

import (
	"context"
	"crypto/ed25519"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
)

// Mesh has the parts of this POP that an Expulsion needs.
type Mesh struct {
	Streams      Streams
	Members      Members
	Peers        Peers
	Roster       Roster
	Identities   Identities
	Certificates Certificates
	Clock        Clock
}

// Streams are the connections to the other POPs, as in gossip.Replicator.
type Streams interface {
	Call(ctx context.Context, peer gossip.Peer, request func(identity.Peer) ([]byte, error)) error
	Disconnect(match func(identity.Peer) bool)
}

// Members is the membership.
type Members interface {
	// All returns the members as Serf lists them, also expelled ones. The caller may change the result.
	All() []membership.Member
	// Forget deletes a member that has failed or left. It can take seconds.
	Forget(name string) error
	// Refresh is called when the result of Expulsion.Excludes may have changed. It must not block.
	Refresh()
}

// Peers says where the other POPs are.
type Peers interface {
	// Known returns the POPs that are there or expected to come back.
	Known() []gossip.Peer
	POPs() *poplist.List
	// Paths returns how this POP reaches each of the others, by name.
	Paths() map[string]poplist.Path
}

// Roster is all that this POP has stored about other POPs.
type Roster interface {
	// Names returns the names of all POPs that this one knows of from any source, sorted.
	Names() []string
	// Remove deletes the removed POPs, and stores the identity keys of those that stay. It returns when the removed
	// POPs are out of the routing snapshot.
	Remove(ctx context.Context, removed []string, staying map[string]ed25519.PublicKey) error
}

// Identities are the identity keys in the table pop_keys, which an expelled POP can have changed.
type Identities interface {
	PublicKeys() map[string]ed25519.PublicKey
	Contains(name string) bool
}

// Certificates are the certificates that the mesh has ordered.
type Certificates interface {
	// ReplaceCertificates makes the mesh order them all again, with new private keys.
	ReplaceCertificates(ctx context.Context) error
}

// Clock has mesh time.
type Clock interface {
	Now() time.Time
}
