package membership

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/hashicorp/serf/serf"
)

// Values of Member.Status, as serf names them.
const (
	StatusAlive   = "alive"
	StatusLeaving = "leaving"
	StatusLeft    = "left"
	StatusFailed  = "failed"
)

// maxCacheAge limits for how long Members returns the same list if there is no event. Round trips
// change without an event, and so does the status from alive to leaving.
const maxCacheAge = 250 * time.Millisecond

// Member is a node in the mesh, as this node sees it.
type Member struct {
	Name   string
	Addr   netip.AddrPort // that it advertises for gossip
	Status string
	Tags   map[string]string // shared, so read-only
	RTT    time.Duration     // estimated from network coordinates, which need some probes to become exact
	HasRTT bool
	Self   bool
}

// memberCache is the last result of Members.
type memberCache struct {
	members     []Member
	changeCount uint64
	readAt      time.Time
}

// Members returns all known members, including this node, sorted by name. It returns nil before
// Started. The caller may change the slice, but not the tags.
func (p *Pool) Members() []Member {
	changeCount, now := p.changeCount.Load(), time.Now()
	if cached := p.cachedMembers.Load(); cached != nil && cached.changeCount == changeCount && now.Sub(cached.readAt) < maxCacheAge {
		return slices.Clone(cached.members)
	}
	p.mu.Lock()
	s := p.serf
	p.mu.Unlock()
	if s == nil {
		return nil
	}
	members := readMembers(s, p.cfg.Node)
	p.cachedMembers.Store(&memberCache{members: members, changeCount: changeCount, readAt: now})
	return slices.Clone(members)
}

// Changed returns a channel that receives a value when members have changed. Call Members then.
// Several changes may cause one value; a change of round trips alone causes none.
func (p *Pool) Changed() <-chan struct{} { return p.changed }

// readMembers returns the members that serf lists, sorted by name, with estimated round trips.
func readMembers(s *serf.Serf, self string) []Member {
	all := s.Members()
	members := make([]Member, 0, len(all))
	localCoordinate, err := s.GetCoordinate()
	for _, m := range all {
		member := Member{Name: m.Name, Addr: addrPort(m.Addr, m.Port), Status: m.Status.String(), Tags: m.Tags, Self: m.Name == self}
		if c, ok := s.GetCachedCoordinate(m.Name); ok && err == nil && !member.Self && localCoordinate.IsCompatibleWith(c) {
			member.RTT, member.HasRTT = localCoordinate.DistanceTo(c), true
		}
		members = append(members, member)
	}
	slices.SortFunc(members, func(a, b Member) int { return cmp.Compare(a.Name, b.Name) })
	return members
}

func addrPort(ip net.IP, port uint16) netip.AddrPort {
	a, _ := netip.AddrFromSlice(ip)
	return netip.AddrPortFrom(a.Unmap(), port)
}

// noPeerAlive reports whether no member other than this node is alive.
func noPeerAlive(members []Member) bool {
	return !slices.ContainsFunc(members, func(m Member) bool { return !m.Self && m.Status == StatusAlive })
}

// recordChanges logs changes of the members and saves the snapshot, until ctx ends.
func (p *Pool) recordChanges(ctx context.Context) {
	previous := map[string]Member{}
	file := snapshotFile{path: p.cfg.Snapshot}
	for {
		current := p.Members()
		p.logChanges(previous, current)
		previous = make(map[string]Member, len(current))
		for _, m := range current {
			previous[m.Name] = m
		}
		if err := file.save(current); err != nil {
			p.log.Warn().Err(err).Msg("cannot save the addresses of the other POPs")
		}
		select {
		case <-ctx.Done():
			return
		case <-p.recorderWakeup:
		}
		// Wait for more changes, so that a burst is written once.
		t := time.NewTimer(maxCacheAge)
		select {
		case <-ctx.Done():
		case <-t.C:
		}
		t.Stop()
	}
}

func (p *Pool) logChanges(previous map[string]Member, current []Member) {
	seen := make(map[string]bool, len(current))
	for _, m := range current {
		seen[m.Name] = true
		old, known := previous[m.Name]
		if m.Self || known && old.Status == m.Status && old.Addr == m.Addr {
			continue
		}
		p.log.Info().Str("peer", m.Name).Stringer("addr", m.Addr).Str("was", old.Status).Str("status", m.Status).Msg("another POP changed its status or address")
	}
	for name, m := range previous {
		if !seen[name] {
			p.log.Info().Str("peer", name).Stringer("addr", m.Addr).Str("was", m.Status).Str("status", "forgotten").Msg("another POP changed its status or address")
		}
	}
}
