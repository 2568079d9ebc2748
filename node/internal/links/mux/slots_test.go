package mux

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/dialer"
	"github.com/edgeproxy/edgeproxy/proxy/route/linkslots"
)

func TestFullBackendGetsNoEarlyData(t *testing.T) {
	t.Parallel()
	local, remote := pair(t, map[string]netip.AddrPort{"echo": listen(t, echo)})
	var count linkslots.Count
	remote.cfg.Admit = func(string, bool, time.Duration) (*linkslots.Count, bool) {
		return &count, count.Admit(1, func() int64 { return 0 })
	}
	first := dial(t, local, dialer.SlotPrefix+"echo")
	_, err := local.DialEarly(t.Context(), "remote", dialer.SlotPrefix+"echo", dialer.Early{More: func(_ context.Context, w io.Writer) { _, _ = io.WriteString(w, "once") }})
	if !errors.Is(err, dialer.ErrFull) {
		t.Errorf("the second client: %v, want %v", err, dialer.ErrFull)
	}
	if _ = first.Close(); !becomesIdle(remote) || count.Held() != 0 {
		t.Errorf("%d slots are held after the last client", count.Held())
	}
}

// stalledConn delivers nothing while isStalled is set, and loses nothing.
type stalledConn struct {
	net.Conn
	isStalled *atomic.Bool
}

func (c stalledConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	for c.isStalled.Load() {
		time.Sleep(10 * time.Millisecond)
	}
	return n, err
}

func TestSlotsOfALostLink(t *testing.T) {
	type phase struct {
		isStalled, isRenewed bool
		lasts                time.Duration
		held                 int64
	}
	for name, phases := range map[string][]phase{
		"silent, then back":   {{true, false, 9 * time.Second, 1}, {true, false, 4 * time.Second, 0}, {false, false, time.Second, 1}},
		"silent and replaced": {{true, true, 5 * time.Second, 0}, {false, false, time.Second, 1}},
		"replaced, but works": {{false, true, time.Minute, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLine(t, 20*time.Millisecond, 1<<30)
				var isStalled atomic.Bool
				l.near.cfg.Open = func(ctx context.Context, peer string) (net.Conn, error) {
					conn, err := l.open(ctx, peer)
					if dialled, _ := l.count(); dialled == 1 {
						conn = stalledConn{conn, &isStalled}
					}
					return conn, err
				}
				near, far := l.streams(t)
				var count linkslots.Count
				l.far.addRelayed(&clientConn{stream: far, slot: heldSlot{count: &count}}, destination{})
				for i, p := range phases {
					if isStalled.Store(p.isStalled); p.isRenewed {
						l.near.Renew("far")
					}
					if time.Sleep(p.lasts); count.Held() != p.held {
						t.Errorf("after phase %d: %d slots are held, want %d", i+1, count.Held(), p.held)
					}
				}
				transfer(t, near, far, 1000) // the client was not cut
			})
		})
	}
}
