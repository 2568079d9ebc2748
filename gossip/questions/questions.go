// Package questions lets a POP ask the other POPs, and gathers their answers.
//
//	ask := questions.Add(exchange, "disk", "free", freeBytes) // while the POP starts
//	answers, silent := ask(ctx, pops.Peers, "/var")
//
// A question and its answer each travel under their own key of a JSON object. A POP that does not know
// the question gives the zero answer. Nothing is stored or sent again.
package questions

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
)

// Timeout is the time within which a POP must answer.
const Timeout = 2 * time.Second

// Whole is the key of the oldest question, about connections, and of its answer. They are the whole object.
const Whole = ""

const (
	questionPrefix, answerPrefix = "l?", "l!" // of the keys of messages; an id follows

	// A POP takes an unknown question for the oldest one, so each begins with a query that selects no connection.
	questionStart, answerStart = `{"query":{"backend":"\u0000"}`, `{"connections":{"total":0}`
)

// Sender sends a message to the Exchange of another POP. The message can be lost.
type Sender interface {
	Send(peer, key string, body []byte)
}

// Exchange has the questions of one POP. It is safe for concurrent use after the last call of Add.
type Exchange struct {
	peers    Sender
	handlers map[string]func(peer, id string, body []byte) error // by the key of the question
	waiting  sync.Map                                            // a chan message for each id
}

type message struct {
	peer   string
	fields map[string]json.RawMessage
}

// New returns an exchange without questions.
func New(peers Sender) *Exchange {
	return &Exchange{peers: peers, handlers: map[string]func(string, string, []byte) error{}}
}

// Ask sends a question to those of the peers that are alive. It returns their answers by name, and the sorted
// names of all other peers, after Timeout at the latest.
type Ask[Q, A any] func(ctx context.Context, peers []poplist.POP, question Q) (answers map[string]A, silent []string)

// Add makes this POP answer the questions with this key. If answer fails, the POP stays silent.
func Add[Q, A any](x *Exchange, key, answerKey string, answer func(ctx context.Context, peer string, question Q) (A, error)) Ask[Q, A] {
	x.handlers[key] = func(peer, id string, body []byte) error {
		var question Q
		if err := json.Unmarshal(body, &question); err != nil {
			return fmt.Errorf("another POP sent an invalid question: %w", err)
		}
		go func() {
			ctx, cancel := context.WithTimeout(context.Background(), Timeout)
			defer cancel()
			if a, err := answer(ctx, peer, question); err == nil {
				x.peers.Send(peer, answerPrefix+id, encode(answerStart, answerKey, a))
			}
		}()
		return nil
	}
	return func(ctx context.Context, peers []poplist.POP, question Q) (map[string]A, []string) {
		return gather[A](ctx, x, peers, encode(questionStart, key, question), answerKey)
	}
}

func encode(start, key string, v any) []byte {
	value, err := json.Marshal(v)
	switch {
	case err != nil || key == Whole:
		return value
	case string(value) == "false":
		return []byte(start + "}")
	}
	return fmt.Appendf(nil, "%s,%q:%s}", start, key, value)
}

func gather[A any](ctx context.Context, x *Exchange, peers []poplist.POP, body []byte, key string) (map[string]A, []string) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	id, received := rand.Text(), make(chan message, len(peers))
	x.waiting.Store(id, received)
	defer x.waiting.Delete(id)
	answers, silent, asked := map[string]A{}, map[string]bool{}, 0 // silent is true for those that were asked
	for _, p := range peers {
		if silent[p.Name] = p.Alive; p.Alive {
			x.peers.Send(p.Name, questionPrefix+id, body)
			asked++
		}
	}
	for len(answers) < asked && ctx.Err() == nil {
		select {
		case m := <-received:
			if a := new(A); silent[m.peer] && (m.fields[key] == nil || json.Unmarshal(m.fields[key], a) == nil) {
				answers[m.peer] = *a
				delete(silent, m.peer)
			}
		case <-ctx.Done():
		}
	}
	return answers, slices.Sorted(maps.Keys(silent))
}

// IsMessage reports whether a message with this key is for Receive.
func IsMessage(key string) bool {
	return strings.HasPrefix(key, questionPrefix) || strings.HasPrefix(key, answerPrefix)
}

// Receive processes a message of another POP. It does not block.
func (x *Exchange) Receive(peer, key string, body []byte) error {
	fields := map[string]json.RawMessage{Whole: body}
	if err := json.Unmarshal(body, &fields); err != nil {
		return fmt.Errorf("another POP sent an invalid question or answer: %w", err)
	}
	if id, isQuestion := strings.CutPrefix(key, questionPrefix); isQuestion {
		for name, handle := range x.handlers {
			if name != Whole && fields[name] != nil {
				return handle(peer, id, fields[name])
			}
		}
		return x.handlers[Whole](peer, id, body)
	}
	if received, inTime := x.waiting.Load(strings.TrimPrefix(key, answerPrefix)); inTime {
		select {
		case received.(chan message) <- message{peer, fields}:
		default:
		}
	}
	return nil
}
