package mux

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/dialer"
	"github.com/edgeproxy/edgeproxy/proxy/route/linkslots"
)

// slotTimeout is the silence after which the clients of a link no longer count against hard limits.
const slotTimeout = 10 * time.Second

// heldSlot is the slot of a client at its backend. While the client is in Mux.relayed, Mux.mu guards it.
type heldSlot struct {
	count  *linkslots.Count // nil if the client takes no slot
	isHeld bool
}

// set takes the slot, also above the limit, or gives it back.
func (s *heldSlot) set(held bool) {
	if s.count == nil || s.isHeld == held {
		return
	}
	if s.isHeld = held; held {
		s.count.Take()
	} else {
		s.count.Release()
	}
}

// admit finds the backend that a request names, and takes a slot there. It returns dialer.ErrFull if there is none.
func (t *Mux) admit(c *clientConn, request string) (to destination, err error) {
	id, mayRefuse := strings.CutPrefix(request, dialer.SlotPrefix)
	e, timeout, err := t.cfg.Endpoint(id)
	if err != nil {
		return to, err
	}
	to = destination{id: id, endpoint: e, timeout: cmp.Or(timeout, noTimeout)}
	if t.cfg.Admit == nil {
		return to, nil
	}
	count, ok := t.cfg.Admit(id, mayRefuse, to.timeout)
	if !ok {
		return to, dialer.ErrFull
	}
	c.slot = heldSlot{count: count, isHeld: true}
	return to, nil
}

// updateSlots frees the slots of a link that seems lost, and takes them again when it speaks. It cuts no connection.
// silence is 0 unless an answer is overdue.
func (t *Mux) updateSlots(l *link, silence time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	isLost := silence >= slotTimeout || silence > 0 && l.isReplacedLocked()
	if isLost == l.isLost {
		return
	}
	l.isLost = isLost
	for c := range t.relayed {
		if c.link == l {
			c.slot.set(!isLost)
		}
	}
}

// isReplacedLocked reports whether a newer link with the same peer works. It expects Mux.mu. A replaced link that
// still speaks keeps its slots, because its clients are alive: they may belong to a process that drains.
func (l *link) isReplacedLocked() bool {
	newer := l.peer.links[slices.Index(l.peer.links, l)+1:]
	return slices.ContainsFunc(newer, (*link).canOpen)
}
