package proxy

import (
	"context"
	"io"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/rs/zerolog"
)

// scarceRights grants a right at every so many-th call of Wait.
type scarceRights struct {
	slot  *route.Slot
	every int64 // 0: never
	calls atomic.Int64
}

func (s *scarceRights) Wait(ctx context.Context, _ string, _ bool) error {
	if s.every == 0 {
		<-ctx.Done()
		return ctx.Err()
	}
	if s.calls.Add(1)%s.every == 0 {
		s.slot.Rights().AddRights(1)
	}
	return nil
}

// TestWaitForRight checks that a client is served when a right arrives that its POP
// lacked. If none arrives within a second, the client is refused.
func TestWaitForRight(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	backend := listen(t)
	defer backend.Close()
	go func() {
		for {
			c, err := backend.Accept()
			if err != nil {
				return
			}
			_, _ = c.Write([]byte("hello"))
			_ = c.Close()
		}
	}()
	for _, impl := range implementations {
		t.Run(impl.name, func(t *testing.T) { waitForRight(t, impl.make, backend.Addr().(*net.TCPAddr).AddrPort()) })
	}
}

func waitForRight(t *testing.T, make func(Config, *route.Router, Geo, zerolog.Logger) relayUnderTest, addr netip.AddrPort) {
	for _, tc := range []struct {
		every int64
		want  string
	}{{1, "hello"}, {3, "hello"}, {0, ""}} {
		router := route.NewRouter(affinity.NewAddresses(0, 0))
		router.Strict()
		router.Update(snapshot(t, []target{{id: "a", addr: addr, hard: 1}}), time.Now())
		rights := &scarceRights{slot: router.Slots.Get("a"), every: tc.every}
		r := start(t, func(cfg Config, _ *route.Router, g Geo, log zerolog.Logger) relayUnderTest {
			return make(cfg, router, g, log)
		}, setup{Rights: rights})
		began := time.Now()
		c, err := net.Dial("tcp", r.addr.String())
		if err != nil {
			t.Fatal(err)
		}
		_ = c.SetDeadline(began.Add(patience))
		got, _ := io.ReadAll(c)
		_ = c.Close()
		if string(got) != tc.want {
			t.Errorf("a right at every %d. call: got %q, want %q", tc.every, got, tc.want)
		}
		if elapsed := time.Since(began); tc.every == 0 && elapsed < time.Second {
			t.Errorf("refused after %v, want a second", elapsed)
		}
		if n := r.Stats().RightWaits; n != 1 {
			t.Errorf("%d waits counted, want 1", n)
		}
	}
}
