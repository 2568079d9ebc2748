package replication

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// After a day the membership no longer tries a silent POP. The parts of a mesh then join again in three steps:
//
//  1. A POP calls a lost one, and both check that they still have the other's key. "pop forget" and "pop expel" delete it.
//  2. The record stream opens. It brings the cluster keys up to date, which the membership needs.
//  3. The two POPs exchange their members.

const (
	searchInterval = 15 * time.Second
	// searchRequest is the body of the call.
	searchRequest = "search"
	// strangerRequest is the body if the caller has joined after the other POP was lost. That one cannot have its key.
	strangerRequest = "search by a new POP"
)

// searchLostPeers tries one POP in each interval, until ctx ends.
func (r *Replication) searchLostPeers(ctx context.Context) {
	for loops.Sleep(ctx, loops.UntilTick(searchInterval)) {
		r.joinHeardPeer()
		r.callLostPeer(ctx)
	}
}

func (r *Replication) callLostPeer(ctx context.Context) {
	peer, found := r.knownPeers.PickLost()
	if !found {
		return
	}
	request := searchRequest
	if r.knownPeers.IsStranger(peer.Node) {
		request = strangerRequest
	}
	err := r.streams.Call(ctx, peer, func(id identity.Peer) ([]byte, error) { return []byte(request), r.checkStillInMesh(id) })
	if err != nil {
		r.log.Debug().Err(err).Str("peer", peer.Node).Msg("cannot rejoin a POP that the mesh no longer waits for")
		return
	}
	r.log.Info().Str("peer", peer.Node).Msg("found a POP that the mesh no longer waited for")
	r.knownPeers.SetFound(peer.Node, time.Now())
	r.Membership.Refresh()
	r.joinKnownPeer(peer.Node) // at once, because in a large mesh not every pair has a stream
}

// answerCall is gossip.Config.Called.
func (r *Replication) answerCall(caller identity.Peer, request []byte) error {
	switch string(request) {
	case strangerRequest:
		if !r.db.KnownKeys.Contains(caller.Node) && !r.expulsion.Excludes(caller.Node) {
			return nil // it has proved the cluster key, like any POP that joins
		}
		fallthrough
	case searchRequest:
		return r.checkStillInMesh(caller)
	}
	return r.expulsion.Handle(caller, request)
}

func (r *Replication) checkStillInMesh(peer identity.Peer) error {
	if !r.db.KnownKeys.Matches(peer.Node, peer.Key) || r.expulsion.Excludes(peer.Node) {
		return fmt.Errorf("POP %s was removed from the mesh", peer.Node)
	}
	return nil
}

// joinHeardPeer exchanges the members with a known POP that has a record stream, but is no member.
func (r *Replication) joinHeardPeer() {
	heard := slices.DeleteFunc(slices.Clone(r.POPs().Missing), func(name string) bool { return !r.streams.Heard(name) })
	if len(heard) > 0 {
		r.joinKnownPeer(heard[rand.N(len(heard))])
	}
}

func (r *Replication) joinKnownPeer(name string) {
	go r.rejoin(membership.Member{Name: name, Addr: r.knownPeers.Description(name).Gossip})
}
