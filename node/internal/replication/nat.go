package replication

import (
	"context"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

const (
	packetKey        = "packet " // begins the key of a direct message with a packet of the membership
	maxQueuedPackets = 64        // for one POP; a further one replaces one of them

	firstRejoin   = time.Second // pause of keepJoined; doubles
	longestRejoin = 15 * time.Second
)

// packetRelay sends the membership's packets for POPs behind NAT on their record streams, because UDP does
// not reach them. It is safe for concurrent use.
type packetRelay struct {
	current atomic.Pointer[relayed]
	sent    atomic.Uint64
}

// relayed are the POPs behind NAT, and the streams that lead to them.
type relayed struct {
	names   []string
	alive   map[string]membership.Member // all live members by name, as serf lists them
	streams *gossip.Replicator
}

func (p *packetRelay) update(list *poplist.List, members []membership.Member, streams *gossip.Replicator) {
	next := &relayed{streams: streams, alive: map[string]membership.Member{}}
	for _, x := range members {
		if x.Status == membership.StatusAlive {
			next.alive[x.Name] = x
		}
	}
	for _, pop := range slices.Concat(list.Peers, list.Absent) {
		if pop.BehindNAT {
			next.names = append(next.names, pop.Name)
		}
	}
	p.current.Store(next)
}

// isFormer is membership.Config.Former. Serf accepts a new address only after the old one has failed, so probes for a
// moved POP's former address are dropped. It misses a move if there is no record stream to that POP, or a clock was set back.
func (p *packetRelay) isFormer(node, addr, reportedNonce string) bool {
	to := p.current.Load()
	if to == nil {
		return false
	}
	x, alive := to.alive[node]
	nonce := x.Tags[membership.NonceTag]
	if x.Addr.String() != addr { // for example a probe for a peer that still lists the former address
		nonce = reportedNonce
	}
	return alive && to.streams.HasSuccessor(node, nonce)
}

// send is membership.Config.RelayTo. The key of the message ends with "@" and the address.
func (p *packetRelay) send(node, addr string, packet []byte) bool {
	to := p.current.Load()
	if to == nil || !slices.Contains(to.names, node) {
		return false
	}
	key := packetKey + strconv.FormatUint(p.sent.Add(1)%maxQueuedPackets, 10) + "@" + addr
	to.streams.SendNote(node, gossip.DirectMessage{Key: key, Body: slices.Clone(packet)})
	return true
}

// receive handles a direct message of another POP.
func (r *Replication) receive(peer string, message gossip.DirectMessage) error {
	if strings.HasPrefix(message.Key, leaseKey) {
		return r.receiveLeases(peer, message.Body)
	}
	if !strings.HasPrefix(message.Key, packetKey) {
		return r.cfg.POP.Receive(peer, message)
	}
	if _, addr, found := strings.Cut(message.Key, "@"); found && addr != r.Membership.pool.Advertised().String() {
		return nil // the peer accepts this POP's new address only after the former one has failed
	}
	r.Membership.pool.Receive(message.Body)
	return nil
}

// onNATChanged announces whether this POP is behind NAT.
func (r *Replication) onNATChanged(behindNAT bool) {
	if r.Membership.behindNAT.Swap(behindNAT) != behindNAT {
		r.log.Info().Bool("behind_nat", behindNAT).Msg("whether other POPs can dial this POP has changed")
		r.Membership.UpdateTags()
	}
}

// keepJoined exchanges the members with a random public POP while this one is behind NAT, until ctx ends. The
// membership's own exchanges mostly fail then. The first ones come soon, because packets were lost so far.
func (r *Replication) keepJoined(ctx context.Context) {
	for pause := firstRejoin; ; {
		if !loops.Sleep(ctx, loops.UntilTick(pause)) {
			return
		}
		if !r.Membership.behindNAT.Load() {
			pause = firstRejoin
			continue
		}
		if public := publicMembers(r.Membership.Members(), r.streams.Peers()); len(public) > 0 {
			go r.rejoin(public[rand.N(len(public))])
		}
		pause = loops.NextBackoff(pause, firstRejoin, longestRejoin)
	}
}

// publicMembers returns the other live members without the tag nat. If some have a direct stream, it returns only
// those, because the tag of another POP behind NAT may not have arrived yet.
func publicMembers(members []membership.Member, streams []gossip.PeerStatus) []membership.Member {
	hasDirectStream := map[string]bool{}
	for _, s := range streams {
		hasDirectStream[s.Node] = s.Connected && s.Via == ""
	}
	var untagged, direct []membership.Member
	for _, x := range members {
		if x.Self || x.Status != membership.StatusAlive || x.Tags[poptags.NAT] != "" {
			continue
		}
		untagged = append(untagged, x)
		if hasDirectStream[x.Name] {
			direct = append(direct, x)
		}
	}
	if len(direct) > 0 {
		return direct
	}
	return untagged
}

// rejoin exchanges the members with another POP, which cannot ask one behind NAT.
func (r *Replication) rejoin(x membership.Member) {
	if err := r.Membership.pool.Join(x.Addr); err != nil {
		r.log.Debug().Err(err).Str("peer", x.Name).Msg("cannot exchange the members with another POP")
	}
}
