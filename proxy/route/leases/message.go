package leases

import (
	"encoding/json"
	"errors"
	"fmt"
)

// Limits of the messages of other POPs.
const (
	maxSlots = 1 << 24 // at one backend
	maxName  = 1024    // bytes of a backend's ID or a region
	maxRaise = 1 << 53
)

// Message goes from one POP to another. Its JSON travels between releases.
type Message struct {
	Order
	WantsAnswer bool             `json:"q,omitempty"`      // even if there is nothing to grant
	Asks        map[string]Ask   `json:"asks,omitempty"`   // by backend
	Grants      map[string]Grant `json:"grants,omitempty"` // by backend
}

// Order is the place of a message among all that its POP has sent.
type Order struct {
	Incarnation uint64 `json:"life"` // later processes have greater numbers
	Seq         uint64 `json:"seq"`
}

func (a Order) isAfter(b Order) bool {
	return a.Incarnation > b.Incarnation || a.Incarnation == b.Incarnation && a.Seq > b.Seq
}

// Ask is the whole state of one POP at one backend.
type Ask struct {
	// Term names the lease. A POP begins a new one with each lender, and ignores the grants for earlier ones.
	Term int64 `json:"term"`
	Ack  int64 `json:"ack,omitempty"` // the latest Grant.Raise that the POP has applied

	Open         int64 `json:"open,omitempty"`    // connections
	Need         int64 `json:"need,omitempty"`    // connections and waiting clients
	Peak         int64 `json:"peak,omitempty"`    // the highest Need of the last moments
	Held         int64 `json:"held,omitempty"`    // its ceiling, or its connections if they are more
	WantsReserve bool  `json:"reserve,omitempty"` // it expects clients; if not, the lender also reads its reports

	// These are from the POP's row of the backend, which the lender may lack.
	Region string `json:"region"`
	Limit  int64  `json:"limit"`
}

// Grant is the ceiling of a POP at one backend. It can cross a slot that the POP gives back. So it lifts a ceiling
// only once, when its Raise is new.
type Grant struct {
	Term  int64 `json:"term"`
	Slots int64 `json:"slots,omitempty"`
	Raise int64 `json:"raise,omitempty"` // counts the rises of Slots

	// IsTight means that slots are scarce. The POP then gives unused ones back at once, except up to Keep of its Ask.Peak.
	IsTight bool  `json:"tight,omitempty"`
	Keep    int64 `json:"keep,omitempty"`
	// IsFull means that all slots have connections, so a client that cannot queue need not wait.
	IsFull bool `json:"full,omitempty"`
}

// Encode returns the body of the message.
func (m Message) Encode() []byte {
	body, _ := json.Marshal(m) // it has only numbers, switches and strings
	return body
}

// Decode reads the message of another POP. It rejects the whole message if a value is invalid.
func Decode(body []byte) (m Message, err error) {
	if err = json.Unmarshal(body, &m); err == nil && !m.isValid() {
		err = errors.New("a number or a name is beyond its limit")
	}
	if err != nil {
		return Message{}, fmt.Errorf("invalid leases from another POP: %w", err)
	}
	return m, nil
}

func (m Message) isValid() bool {
	for id, a := range m.Asks {
		hasValidCounts := isWithin(maxSlots, a.Open, a.Need, a.Peak, a.Held, a.Limit) && a.Open <= a.Held && a.Limit > 0
		if !hasValidCounts || !isWithin(maxRaise, a.Ack) || max(len(id), len(a.Region)) > maxName {
			return false
		}
	}
	for _, g := range m.Grants {
		if !isWithin(maxSlots, g.Slots, g.Keep) || !isWithin(maxRaise, g.Raise) {
			return false
		}
	}
	return true
}

func isWithin(limit int64, numbers ...int64) bool {
	for _, n := range numbers {
		if n < 0 || n > limit {
			return false
		}
	}
	return true
}
