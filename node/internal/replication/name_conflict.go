package replication

import (
	"context"
	"net"

	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/gossip/peers"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
)

// checkNameClaims looks for proof of each name conflict that the membership reports, until ctx ends. A report alone
// can come from this POP's own answer at a former address, or from a late message about a former process.
func (r *Replication) checkNameClaims(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case claim := <-r.Membership.pool.Conflicts():
			r.checkNameClaim(ctx, claim)
		}
	}
}

func (r *Replication) checkNameClaim(ctx context.Context, claim membership.Conflict) {
	nonce := claim.Tags[membership.NonceTag]
	if nonce == r.Membership.nonce {
		return
	}
	r.streams.CheckName(ctx, net.JoinHostPort(claim.Addr.Addr().String(), claim.Tags[poptags.Sync]))

	// A POP behind NAT cannot be dialed. Then the proof is that the mesh knows the name with another key.
	if peers.IsKeyMismatch(r.streams.Refusal()) && !r.hasSynced() {
		r.Membership.onNameConflict(gossip.Conflict{Node: claim.Name, Addr: claim.Addr.String(), Later: nonce < r.Membership.nonce})
	}
}

// onNameConflict is called when two live POPs have the same name. If it is this POP's name
// and the other POP was first, this POP is a copy of it, or both were given the same name.
func (m *Membership) onNameConflict(c gossip.Conflict) {
	if c.Node != m.cfg.Life.Node || !c.Later {
		m.log.Warn().Str("peer", c.Node).Str("addr", c.Addr).Msg("two live POPs have the same name: the second POP is rejected")
		return
	}
	select {
	case m.nameConflicts <- c.Addr:
	default:
	}
}
