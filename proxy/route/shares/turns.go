package shares

import (
	"fmt"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// The division of a hard limit can leave the clients of a POP without any slot: if there are fewer slots than POPs,
// or if long connections fill its share. Such a POP draws a ticket, whose number is above all that it knows. POPs with a
// later ticket or none lower their claims until it has had its turn. They only ever take less than divide gives them, so
// tickets cannot break the limit.

const (
	ticketTopic = "ticket" // of the notes with the id of a backend and a ticket
	// turnTime is how long a POP gets no slot before it draws a ticket, and how long it may then keep the slot.
	turnTime = 500 * time.Millisecond
)

// ticket asks the other POPs to leave slots at a backend. The zero value is no ticket.
type ticket struct{ number, slots int64 }

// turn is this POP's wait for a slot at one backend.
type turn struct {
	ticket
	opens    int64     // Usage.Opened in the last round
	wantedAt time.Time // when a client last found no slot
	since    time.Time // start of the wait, or of the turn if hasSlot is set
	hasSlot  bool
}

// renewTicket draws, updates or returns this POP's ticket for a backend.
func (d *Division) renewTicket(b Backend, hasMissed, yields bool) {
	t, usage := &b.Share.turn, b.Slots.Usage()
	own, opened, isDue := usage.Open, usage.Opened != t.opens, d.now.Sub(t.since) >= turnTime
	hasNoClients := d.now.Sub(t.wantedAt) > reports.Every
	needsNoTicket := t.number == 0 && (opened || own >= b.Limit)
	isTurnOver := t.hasSlot && (isDue || own < t.slots)
	switch {
	case yields, hasNoClients, needsNoTicket, isTurnOver:
		t.ticket, t.since, t.hasSlot = ticket{}, d.now, false
	case t.hasSlot:
	case opened:
		t.since, t.hasSlot = d.now, true
	case t.number > 0:
		t.slots = own + 1
	case isDue:
		t.slots = own + 1
		for _, p := range d.peers {
			t.number = max(t.number, p.tickets[b.ID].number+1)
		}
	}
	t.opens = usage.Opened
	if hasMissed {
		t.wantedAt = d.now
	}
	if t.number > 0 && len(d.tickets) < maxClaims {
		d.tickets = append(d.tickets, reports.Note{App: b.ID, Text: fmt.Sprint(t.number, t.slots)})
	}
}

// leftByTickets returns the slots of a backend that this POP may use while others have earlier tickets.
func (d *Division) leftByTickets(b Backend) int64 {
	if !slices.ContainsFunc(d.peers, func(p *peer) bool { return len(p.tickets) > 0 }) {
		return b.Limit
	}
	own, left, yields := b.Share.turn.number, b.Limit, false
	for i, p := range d.peers {
		t, taken := p.tickets[b.ID], p.Counts[b.ID]
		winsTie := t.number == own && i < d.self
		isEarlier := own == 0 || t.number < own || winsTie
		if t.number > 0 && !p.IsSilent(d.now) && isEarlier {
			taken, yields = max(taken, t.slots), true
		} else if i < d.self && p.claims[b.ID] > taken {
			taken++ // or two POPs would both claim the slot that the ticket leaves, and divide would give them both slots
		}
		left -= taken
	}
	if !yields {
		return b.Limit
	}
	return max(left, 0)
}

// ticketsIn returns the tickets among the notes of a report.
func ticketsIn(notes reports.Notes) map[string]ticket {
	tickets := map[string]ticket{}
	for _, note := range notes[ticketTopic] {
		var t ticket
		if _, err := fmt.Sscan(note.Text, &t.number, &t.slots); err == nil && t.slots <= reports.MaxConnections {
			tickets[note.App] = t
		}
	}
	return tickets
}
