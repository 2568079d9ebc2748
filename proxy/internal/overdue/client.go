package overdue

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/silence"
)

// MaxMoves is how often one client may swap its backend or end a connect early. Then it waits for its timeouts.
const MaxMoves = 6

// Client is a client with a reserved backend.
type Client struct {
	silence.Client
	Query   route.Query
	Choice  route.Choice
	Timeout time.Duration // of a connect

	HasOtherApp bool // it is a guest, and its own POP has a canary or a fallback for it, which Query does not find
}

func (c *Client) path() silence.Path {
	return silence.Path{Timeout: c.Timeout, IsLink: c.Choice.Backend.Through != ""}
}

// Pause returns the time after which a client that has waited for so long asks again.
func Pause(waited time.Duration) time.Duration {
	return min(max(waited/8, 5*time.Millisecond), 50*time.Millisecond)
}

// alternativeFor is Router.AlternativeTo for a client.
func (m *Monitor) alternativeFor(c *Client, acceptsDoubt bool, now time.Time) silence.Alternative {
	other := m.Router.AlternativeTo(c.Choice.Backend, c.Query, acceptsDoubt, now)
	if other == silence.NoAlternative && c.HasOtherApp {
		return silence.AnyBackend
	}
	return other
}

// advise returns what the client should do if it has sent nothing. It reserves nothing.
func (m *Monitor) advise(c *Client, now time.Time) silence.Action {
	stage := c.Choice.Slot.Silence().Stage()
	if stage == silence.Answers {
		return silence.Proceed
	}
	return c.Advise(stage, m.alternativeFor(c, false, now))
}

// Decide returns what a client does now that has sent nothing. With Swap it has reserved other, and the caller must
// release the first backend.
func (m *Monitor) Decide(c *Client, now time.Time) (_ silence.Action, other route.Choice) {
	if action := m.advise(c, now); action != silence.Swap {
		return action, other
	}
	if other = m.Router.PickEqual(c.Choice.Backend, c.Query, now, rand.Uint64()); other.Backend == nil {
		return c.Advise(c.Choice.Slot.Silence().Stage(), silence.AnyBackend), route.Choice{}
	}
	other.Spilled = c.Choice.Spilled
	return silence.Swap, other
}

// ProvesSilent raises a doubt, and reports whether it is confirmed. It waits for that at most for the patience.
func (m *Monitor) ProvesSilent(ctx context.Context, c *Client) bool {
	state, began := c.Choice.Slot.Silence(), time.Now()
	m.Doubt(c, 0, began)
	for limit := state.Patience() + clockSlack; state.Stage() == silence.InDoubt && time.Since(began) < limit; {
		if !loops.Sleep(ctx, Pause(time.Since(began))) {
			break
		}
	}
	return state.Stage() >= silence.Silent
}

// Hold is Decide, but waits until the action is not silence.Hold. It returns Proceed if ctx ends.
func (m *Monitor) Hold(ctx context.Context, c *Client) (_ silence.Action, other route.Choice) {
	began, limit := time.Now(), 2*c.Choice.Slot.Silence().LostAfter(c.path()) // one doubt can follow another
	for now := began; now.Sub(began) < limit; now = time.Now() {
		if action, other := m.Decide(c, now); action != silence.Hold {
			return action, other
		}
		if !loops.Sleep(ctx, Pause(now.Sub(began))) {
			break
		}
	}
	return silence.Proceed, other
}
