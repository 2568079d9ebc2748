package replication

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip"
)

// A POP joins at the address of a seed, but record streams go to advertised addresses. Each POP dials the other, so
// one right address is enough, as behind NAT. If peers stay in contact with the membership and no stream follows,
// they run, and cannot dial this POP. A peer that is down makes no contact.

const (
	streamDelay    = 5 * time.Second  // within which a stream follows a contact
	contactTimeout = 90 * time.Second // twice the longest pause between two joins
)

// errStreamAwaited is a routine reason for the wait of an empty POP.
var errStreamAwaited = errors.New("waiting for a connection with the POPs that it has found")

// contacts are the contacts with peers since this POP last had a stream. It is safe for concurrent use.
type contacts struct {
	mu     sync.Mutex
	first  time.Time
	second time.Time // at least streamDelay later; the first one may have come from a peer that was stopping
}

// update records the latest contact. isPending reports whether a recent contact has not led to a stream, and
// hasFailed whether that has happened twice.
func (c *contacts) update(now, lastContact, lastStream time.Time) (isPending, hasFailed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	isPending = lastContact.After(lastStream) && now.Sub(lastContact) < contactTimeout
	switch {
	case !isPending:
		c.first, c.second = time.Time{}, time.Time{}
	case !c.first.After(lastStream):
		c.first, c.second = lastContact, time.Time{}
	case c.second.IsZero() && lastContact.Sub(c.first) >= streamDelay:
		c.second = lastContact
	}
	return isPending, !c.second.IsZero() && now.Sub(c.second) >= streamDelay
}

// unreachableError returns an error if peers run, and this POP has a stream with none of them. It is errStreamAwaited
// until that is certain. It returns nil if a key is rejected, which has its own warning.
func (r *Replication) unreachableError(peers []gossip.PeerStatus) error {
	pool := r.Membership.pool
	isRejected := r.streams.Refusal() != "" || len(r.db.KnownKeys.Rejected()) > 0
	if pool == nil || len(peers) == 0 || isRejected {
		return nil
	}
	var lastStream time.Time
	for _, p := range peers {
		if p.Connected {
			return nil
		}
		if hadStream := p.Heads != nil; hadStream && p.Since.After(lastStream) {
			lastStream = p.Since
		}
	}
	isPending, hasFailed := r.contacts.update(time.Now(), pool.LastContact(), lastStream)
	switch {
	case hasFailed:
		return fmt.Errorf("%s (%s: %s)", r.unreachableAdvice(), peers[0].Node, cmp.Or(peers[0].Err, "no answer"))
	case isPending:
		return errStreamAwaited
	}
	return nil
}

// unreachableAdvice names the address that peers cannot dial, and the remedy.
func (r *Replication) unreachableAdvice() string {
	if r.cfg.Overlay.CarriesStreams() {
		return fmt.Sprintf("no POP reaches %s through WireGuard, and it reaches none; check wg_endpoint on each POP, or open its UDP port", r.cfg.Life.Node)
	}
	self := netip.AddrPortFrom(r.Membership.pool.Advertised().Addr(), uint16(r.Membership.syncPort))
	return fmt.Sprintf("no POP reaches %s at its advertised address %s, and it reaches none at theirs; set or correct advertise_addr on each POP, or open that TCP port", r.cfg.Life.Node, self)
}

// unreachable returns the text of unreachableError once that is certain, or "".
func (r *Replication) unreachable(peers []gossip.PeerStatus) string {
	if err := r.unreachableError(peers); err != nil && !errors.Is(err, errStreamAwaited) {
		return err.Error()
	}
	return ""
}
