package proxy

import (
	"errors"
	"net"
	"net/netip"
	"syscall"
	"testing"

	"github.com/edgeproxy/edgeproxy/proxy/access"
)

// expectRefused connects and expects a reset, possibly before connect returns.
func expectRefused(t *testing.T, r *relay) {
	t.Helper()
	c, err := net.DialTCP("tcp", nil, net.TCPAddrFromAddrPort(r.addr))
	if err == nil {
		defer c.Close()
		_, err = c.Read(make([]byte, 1))
	}
	if !errors.Is(err, syscall.ECONNRESET) {
		t.Fatalf("a refused client: %v, want a reset", err)
	}
}

// The access lists apply to the address in the PROXY header, if there is one. Refused
// clients never reach a backend.
func caseAccessLists(t *testing.T, start starter) {
	b := newBackend(t, echo)
	set := trusting.Settings
	set.Guard = access.Limits{Deny: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}}
	r := start(t, setup{Settings: set, targets: b.targets()})
	refused := dial(t, r.addr)
	send(t, refused, "PROXY TCP4 203.0.113.7 192.0.2.1 4000 80\r\nping")
	expectReset(t, refused)
	if got := r.expectEnd(t, 1, endDenied); got.Client != "203.0.113.7:4000" {
		t.Errorf("refused client is %s, want the address in the header", got.Client)
	}
	served := dial(t, r.addr)
	send(t, served, "PROXY TCP4 203.0.114.7 192.0.2.1 4000 80\r\nping")
	expect(t, served, "ping")
	if n := b.accepted(); n != 1 {
		t.Errorf("%d connections at the backend, want 1", n)
	}

	// A changed list applies to new connections, not to open ones.
	r.Configure(Settings{Guard: access.Limits{Deny: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}}})
	expectRefused(t, r)
	roundTrip(t, served)
	r.Configure(Settings{Guard: access.Limits{Allow: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}}})
	roundTrip(t, dial(t, r.addr))
}

func caseClientConnections(t *testing.T, start starter) {
	const most = 3
	b := newBackend(t, echo)
	r := start(t, setup{Guard: access.Limits{Connections: most}, targets: b.targets()})
	var served []*net.TCPConn
	for range most {
		c := dial(t, r.addr)
		roundTrip(t, c)
		served = append(served, c)
	}
	expectRefused(t, r)
	r.expectEnd(t, 1, endTooMany)
	served[0].Close()
	r.expectEnd(t, 2, endClosed)
	roundTrip(t, dial(t, r.addr))
	if n := b.accepted(); n != most+1 {
		t.Errorf("%d connections at the backend, want %d", n, most+1)
	}
}

func caseClientRate(t *testing.T, start starter) {
	const burst = 2
	b := newBackend(t, echo)
	r := start(t, setup{Guard: access.Limits{Rate: 0.0001}, targets: b.targets()})
	roundTrip(t, dial(t, r.addr))
	expectRefused(t, r)
	r.expectEnd(t, 1, endTooFast)
	r.Configure(Settings{Guard: access.Limits{Rate: burst, IPv4Bits: 8}}) // IPv4Bits makes this another client, whose bucket is full
	for range burst {
		roundTrip(t, dial(t, r.addr))
	}
}

func TestOnlyOwnProgramsSkipTheLimits(t *testing.T) {
	s := &Server{}
	s.settings.Store(&Settings{ExemptLoopback: true})
	own, visitor := netip.MustParseAddrPort("127.0.0.1:1"), netip.MustParseAddrPort("192.0.2.1:1")
	for name, c := range map[string]*connInfo{
		"own program":       {peer: own, atLoopback: true},
		"at a public port":  {peer: own},
		"visitor":           {peer: visitor, atLoopback: true},
		"by a PROXY header": {peer: own, local: own, atLoopback: true},
	} {
		if c.server = s; c.isOwnProgram() != (name == "own program") {
			t.Errorf("%s: exempt: %t", name, c.isOwnProgram())
		}
	}
}
