package connections

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/node/internal/members/poplist"
)

// answerTimeout is the time within which other POPs must answer.
const answerTimeout = 2 * time.Second

// The keys of messages about connections begin with one of these. Those of rights begin with other letters.
const (
	requestKey = "l?"
	answerKey  = "l!"
)

// request asks a POP for its connections, or to end them.
type request struct {
	Query   api.ConnectionQuery `json:"query"`
	End     bool                `json:"end,omitempty"`
	Traffic bool                `json:"traffic,omitempty"` // instead of connections
	Purges  []string            `json:"purges,omitempty"`  // instead: whether one of the purges with these ids is applied

	Requests *string `json:"requests,omitempty"` // instead: the HTTP requests that these URL parameters select
}

type answer struct {
	Connections api.Connections `json:"connections"`
	Ended       int             `json:"ended,omitempty"`
	Traffic     *api.Traffic    `json:"traffic,omitempty"`
	Purged      bool            `json:"purged,omitempty"`
	Requests    *api.Requests   `json:"requests,omitempty"`
	peer        string
}

// IsMessage reports whether a message with this key is for Receive.
func IsMessage(key string) bool {
	return strings.HasPrefix(key, requestKey) || strings.HasPrefix(key, answerKey)
}

// ask sends a request to all POPs that are alive, and returns their answers and the POPs that did not
// answer.
func (c *Connections) ask(ctx context.Context, r request) (answers []answer, silent []string) {
	return c.askPeers(ctx, c.peers.POPs().Peers, r)
}

// askPeers is ask for some POPs.
func (c *Connections) askPeers(ctx context.Context, peers []poplist.POP, r request) (answers []answer, silent []string) {
	r.Query.AllPOPs = false
	body, err := json.Marshal(r)
	if err != nil {
		return nil, nil // its types can always be encoded
	}
	asked := map[string]bool{}
	for _, p := range peers {
		if p.Alive {
			asked[p.Name] = true
		} else {
			silent = append(silent, p.Name)
		}
	}
	id, received := rand.Text(), make(chan answer, len(asked))
	c.mu.Lock()
	c.waiting[id] = received
	c.mu.Unlock()
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.waiting, id)
	}()
	for name := range asked {
		c.peers.Send(name, requestKey+id, body)
	}
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	for len(asked) > 0 {
		select {
		case a := <-received:
			if asked[a.peer] {
				delete(asked, a.peer)
				answers = append(answers, a)
			}
		case <-ctx.Done():
			for name := range asked {
				silent = append(silent, name)
			}
			return answers, silent
		}
	}
	return answers, silent
}

// Receive processes a message of another POP. It does not block.
func (c *Connections) Receive(peer, key string, body []byte) error {
	if id, ok := strings.CutPrefix(key, answerKey); ok {
		a := answer{peer: peer}
		if err := json.Unmarshal(body, &a); err != nil {
			return fmt.Errorf("invalid list of connections from another POP: %w", err)
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		select {
		case c.waiting[id] <- a: // the channel is nil if the answer is late
		default:
		}
		return nil
	}
	var r request
	if err := json.Unmarshal(body, &r); err != nil {
		return fmt.Errorf("another POP sent an invalid request to list connections: %w", err)
	}
	go c.reply(peer, strings.TrimPrefix(key, requestKey), r)
	return nil
}

// reply answers a request of another POP.
func (c *Connections) reply(peer, id string, r request) {
	ctx, cancel := context.WithTimeout(context.Background(), answerTimeout)
	defer cancel()
	var a answer
	var err error
	if r.Traffic {
		a.Traffic = new(c.ownTraffic())
	} else if r.Requests != nil {
		a.Requests, err = c.requestsHere(ctx, *r.Requests)
	} else if r.Purges != nil {
		a.Purged = c.purgedHere(ctx, r.Purges)
	} else if r.Query.ByPOP {
		a.Connections.POPs = []api.BackendAtPOP{c.backendHere(ctx, r.Query)}
	} else if r.End {
		var ended api.Ended
		ended, err = c.endOwn(ctx, r.Query)
		a.Ended, a.Connections.Draining = ended.Ended, ended.Draining
		c.log.Info().Str("peer", peer).Str("client", r.Query.Client).Str("app", r.Query.App).Str("backend", r.Query.Backend).Int("ended", a.Ended).Msg("connections ended at the request of another POP")
	} else {
		var list connectionList
		list, err = c.listOwn(ctx, r.Query)
		a.Connections = list.limited(maxConnections)
	}
	body, failed := json.Marshal(a)
	if err == nil && failed == nil {
		c.peers.Send(peer, answerKey+id, body)
	}
}
