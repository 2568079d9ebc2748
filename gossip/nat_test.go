package gossip

import (
	"context"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/identity"
)

// natBubble has the POPs a and b behind NAT until portsOpen is set, and the public POPs c and d.
func natBubble(t *testing.T, fanoutLimit int, f func(t *testing.T, l *detourLab, portsOpen *atomic.Bool)) {
	var portsOpen atomic.Bool
	detourBubbleWith(t, "a b c d", func(l *detourLab, c *Config) {
		node, dial := c.Node, c.Dial
		c.FanoutLimit = fanoutLimit
		c.Called = func(identity.Peer, []byte) error { return nil }
		c.NATChanged = func(behindNAT bool) {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.behindNAT[node] = behindNAT
		}
		c.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			if !portsOpen.Load() && (addr == l.peer("a").Addr || addr == l.peer("b").Addr) {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return dial(ctx, addr)
		}
	}, func(t *testing.T, l *detourLab) {
		time.Sleep(10 * time.Second)
		f(t, l, &portsOpen)
	})
}

func (l *detourLab) peer(name string) Peer {
	all := l.peerList()
	return all[slices.IndexFunc(all, func(p Peer) bool { return p.Node == name })]
}

func (l *detourLab) call(from, to string) error {
	return l.pops[from].mesh.Call(l.t.Context(), l.peer(to), func(identity.Peer) ([]byte, error) { return []byte("request"), nil })
}

func (l *detourLab) expectBehindNAT(want string) {
	l.t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if got := strings.Join(slices.DeleteFunc(slices.Clone(l.names), func(name string) bool { return !l.behindNAT[name] }), " "); got != want {
		l.t.Errorf("behind NAT: %q, want %q", got, want)
	}
}

func TestPOPsBehindNATTakeLinksAndCalls(t *testing.T) {
	for name, fanoutLimit := range map[string]int{"full mesh": 32, "large mesh": 2} {
		t.Run(name, func(t *testing.T) {
			natBubble(t, fanoutLimit, func(t *testing.T, l *detourLab, _ *atomic.Bool) {
				time.Sleep(2 * time.Minute) // streams that are not needed have ended
				l.expectBehindNAT("a b")
				for _, pair := range [][2]string{{"c", "a"}, {"d", "b"}, {"a", "b"}, {"b", "a"}} {
					if err := echo(l.openLink(pair[0], pair[1])); err != nil {
						t.Errorf("tunnel %v: %v", pair, err)
					}
					if err := l.call(pair[0], pair[1]); err != nil {
						t.Errorf("call %v: %v", pair, err)
					}
					if path := l.path(pair[0], pair[1]); (path == "direct") != (pair[0] >= "c") {
						t.Errorf("path %v: %s", pair, path)
					}
				}
			})
		})
	}
}

func TestCallBetweenNATsAvoidsAThirdPOPThatIsGone(t *testing.T) {
	natBubble(t, 32, func(t *testing.T, l *detourLab, _ *atomic.Bool) {
		l.cutPair("a", l.path("a", "b"))
		if err := l.call("a", "b"); err != nil {
			t.Error(err)
		}
	})
}

func TestPOPWithOpenedPortIsNotBehindNAT(t *testing.T) {
	natBubble(t, 32, func(t *testing.T, l *detourLab, portsOpen *atomic.Bool) {
		l.expectBehindNAT("a b")
		portsOpen.Store(true)
		l.expectPath(30*time.Second, "direct")
		l.expectBehindNAT("")
	})
}

func TestPortThatWasOpenedWhileThePeersWereOff(t *testing.T) {
	natBubble(t, 32, func(t *testing.T, l *detourLab, portsOpen *atomic.Bool) {
		for _, name := range []string{"b", "c", "d"} {
			l.pops[name].stop()
		}
		portsOpen.Store(true)
		l.pops["c"].start()
		l.list(func(p *Peer) { p.Down = p.Node == "b" || p.Node == "d" })
		time.Sleep(30 * time.Second)
		l.expectBehindNAT("b")
	})
}
