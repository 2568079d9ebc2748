package overlay

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/wg/device"
	"github.com/rs/zerolog"
)

// servingReplication reports the context of each call of ServeStreams.
type servingReplication struct {
	Replication
	serving chan context.Context
}

func (servingReplication) StreamPort() uint16 { return 4001 }

func (r servingReplication) ServeStreams(ctx context.Context, ln net.Listener) error {
	r.serving <- ctx
	<-ctx.Done()
	return ln.Close()
}

// TestStreamsOutlastChangesOfOtherAddresses: a POP gets its IPv4 address just after it has joined, when
// streams and calls already use its IPv6 address.
func TestStreamsOutlastChangesOfOtherAddresses(t *testing.T) {
	six := netip.MustParsePrefix("fd50:ed9e::1/48")
	four, otherFour := netip.MustParsePrefix("10.50.0.1/16"), netip.MustParsePrefix("10.50.0.2/16")
	d, err := device.Open(device.Config{Mode: device.Netstack, PrivateKey: [32]byte{8}, Addresses: []netip.Prefix{six}}, zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	o := &Overlay{cfg: &config.Config{SyncOver: "overlay"}, device: d, log: zerolog.Nop()}
	defer o.Close()
	r := servingReplication{serving: make(chan context.Context, 2)}
	acceptAt := func(addrs ...netip.Prefix) (newListener context.Context) {
		if err := d.SetAddresses(addrs); err != nil {
			t.Fatal(err)
		}
		o.addrs = addrs
		o.acceptStreams(t.Context(), r)
		return <-r.serving
	}

	atSix := acceptAt(six)
	atFour := acceptAt(four, six)
	if atSix.Err() != nil {
		t.Fatal("a new IPv4 address ended the streams at the IPv6 address")
	}
	acceptAt(otherFour, six)
	if atFour.Err() == nil || atSix.Err() != nil {
		t.Fatalf("IPv4 address replaced: IPv4 %v, IPv6 %v; want only IPv4 ended", atFour.Err(), atSix.Err())
	}
	r = servingReplication{serving: make(chan context.Context, 2)}
	last := acceptAt(six)
	if atSix.Err() == nil {
		t.Error("a replaced replication still accepts streams")
	}
	if o.Close(); last.Err() == nil {
		t.Error("a closed overlay still accepts streams")
	}
}

// TestDialWaitsForANewPeer: "pop expel" calls each member once, also one that the overlay has not seen yet.
func TestDialWaitsForANewPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &Overlay{}
		time.AfterFunc(interval/2, func() { o.streamAddrs.Store(&map[string]string{"192.0.2.1:4001": "10.50.0.1:4001"}) })
		if target, err := o.awaitStreamAddr(t.Context(), "192.0.2.1:4001"); target != "10.50.0.1:4001" {
			t.Errorf("a new peer: %q, %v", target, err)
		}
		if target, err := o.awaitStreamAddr(t.Context(), "192.0.2.2:4001"); !errors.Is(err, errNoStreamAddr) {
			t.Errorf("an unknown peer: %q, %v", target, err)
		}
	})
}
