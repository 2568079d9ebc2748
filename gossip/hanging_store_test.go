package gossip

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/gossip/internal/framing"
)

// hangingStore is a Store whose disk can hang.
type hangingStore struct {
	Store
	hangs atomic.Bool
}

func (s *hangingStore) Heads(ctx context.Context) (crdt.VersionVector, error) {
	if s.hangs.Load() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return s.Store.Heads(ctx)
}

func (s *hangingStore) Apply(ctx context.Context, peer string, d crdt.Delta) (crdt.Applied, error) {
	if s.hangs.Load() {
		<-ctx.Done()
		return crdt.Applied{}, ctx.Err()
	}
	return s.Store.Apply(ctx, peer, d)
}

// hangingStoreBubble has the connected POPs a, b and c. The store of c hangs in a read and in a write, and c has
// only one slot for handshakes.
func hangingStoreBubble(t *testing.T, f func(*testing.T, *detourLab)) {
	takeCalls := func(_ *detourLab, c *Config) { c.Called = func(identity.Peer, []byte) error { return nil } }
	detourBubbleWith(t, "a b c", takeCalls, func(t *testing.T, l *detourLab) {
		c := l.pops["c"]
		store := &hangingStore{Store: c.store}
		c.stop()
		c.cfg.Handshakes = 1
		c.cfg.Handshake = 3 * time.Second // it gives up before its peers
		c.startWith(store)
		l.list(func(*Peer) {})
		time.Sleep(10 * time.Second)
		store.hangs.Store(true)
		c.mesh.Replaced()
		l.pops["a"].write("row", 7)
		time.Sleep(time.Second)
		f(t, l)
	})
}

func TestLinksCallsAndDetoursDoNotWaitForTheStore(t *testing.T) {
	hangingStoreBubble(t, func(t *testing.T, l *detourLab) {
		l.cutPair("a", "b")
		l.expectPath(20*time.Second, "c")
		for _, pair := range [][2]string{{"a", "c"}, {"c", "a"}, {"a", "b"}} {
			if err := echo(l.openLink(pair[0], pair[1])); err != nil {
				t.Errorf("tunnel %v: %v", pair, err)
			}
			if err := l.call(pair[0], pair[1]); err != nil {
				t.Errorf("call %v: %v", pair, err)
			}
		}
	})
}

func TestStreamThatWaitsForTheStoreDelaysNoLinkAndGetsNoBye(t *testing.T) {
	hangingStoreBubble(t, func(t *testing.T, l *detourLab) {
		b := l.pops["b"].mesh
		conn, err := b.transport.DialDirect(t.Context(), "c", l.peer("c").Addr)
		if err != nil {
			t.Fatal(err)
		}
		streamErr := make(chan error, 1)
		go func() {
			_, err := b.openStream(t.Context(), conn)
			streamErr <- err
		}()
		began := time.Now()
		if l.openLink("a", "c"); time.Since(began) > time.Second {
			t.Errorf("the tunnel opened after %v", time.Since(began))
		}
		err = <-streamErr
		if _, gotBye := errors.AsType[*framing.ByeError](err); err == nil || gotBye {
			t.Errorf("the handshake of the stream ended with %v, want an error without a bye", err)
		}
	})
}
