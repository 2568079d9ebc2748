package dialer_test

import (
	"context"
	"errors"
	"net"
	"testing"

	"github.com/edgeproxy/edgeproxy/proxy/dialer"
)

// fullLinks refuse all clients, and record the last request.
type fullLinks struct{ asked string }

func (l *fullLinks) Dial(_ context.Context, _, id string) (net.Conn, error) {
	l.asked = id
	return nil, dialer.ErrFull
}

func TestOnlyTCPClientsAskForASlot(t *testing.T) {
	for takesSlot, want := range map[bool]string{true: dialer.SlotPrefix + "db", false: "db"} {
		links := new(fullLinks)
		_, _, err := (&dialer.Dialer{Links: links}).Dial(t.Context(), dialer.Target{Through: "eu", ID: "db", TakesSlot: takesSlot})
		if links.asked != want || !errors.Is(err, dialer.ErrFull) {
			t.Errorf("takes a slot: %v: asked for %q, want %q (%v)", takesSlot, links.asked, want, err)
		}
	}
}
