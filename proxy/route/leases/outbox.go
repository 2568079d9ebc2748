package leases

import (
	"maps"
	"slices"
)

// maxPerMessage is the number of asks and grants that fit into a message, even with long names.
const maxPerMessage = 200

// outbox gathers the messages for each POP. The zero value is empty.
type outbox struct {
	seq     uint64 // of the last message
	pending map[string][]Message
}

// messageFor returns a pending message that has room.
func (o *outbox) messageFor(pop string) *Message {
	if o.pending == nil {
		o.pending = map[string][]Message{}
	}
	all := o.pending[pop]
	if len(all) == 0 || len(all[len(all)-1].Asks)+len(all[len(all)-1].Grants) >= maxPerMessage {
		all = append(all, Message{Asks: map[string]Ask{}, Grants: map[string]Grant{}})
		o.pending[pop] = all
	}
	return &all[len(all)-1]
}

// answer makes sure that a POP gets a message, which may be empty.
func (o *outbox) answer(pop string) { o.messageFor(pop) }

// question makes a POP answer.
func (o *outbox) question(pop string) { o.messageFor(pop).WantsAnswer = true }

func (o *outbox) ask(pop, backend string, a Ask) {
	m := o.messageFor(pop)
	m.Asks[backend], m.WantsAnswer = a, true
}

func (o *outbox) grant(pop, backend string, g Grant) { o.messageFor(pop).Grants[backend] = g }

// take removes and returns the pending messages.
func (o *outbox) take(incarnation uint64) (all []Outgoing) {
	for _, pop := range slices.Sorted(maps.Keys(o.pending)) { // so that a simulation can be repeated
		for _, m := range o.pending[pop] {
			o.seq++
			m.Order = Order{incarnation, o.seq}
			all = append(all, Outgoing{pop, m})
		}
	}
	clear(o.pending)
	return all
}
