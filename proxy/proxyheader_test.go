package proxy

import (
	"errors"
	"net/netip"
	"os"
	"testing"
	"time"
)

var loopback = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}

// trusting requires a PROXY header from every client of the test.
var trusting = Config{Trusted: loopback, HeaderTimeout: time.Hour} // the timeout closes no client of a test

// places has the locations of the addresses in goodHeaders. The socket's address has none.
var places = fakeGeo{
	netip.MustParseAddr("203.0.113.7"):  {Country: "BR", Region: "bb"},
	netip.MustParseAddr("2001:db8::7"):  {Country: "CA", Region: "cc"},
	netip.MustParseAddr("198.51.100.1"): {Country: "DD", Region: "dd"},
}

// The address in the header counts as the client's, for the choice of a backend and in
// the log. If the header has none, the socket's address counts.
func caseHeader(t *testing.T, start starter) {
	aa, bb, cc := newBackend(t, echo), newBackend(t, echo), newBackend(t, echo)
	r := start(t, setup{Config: trusting, places: places, ttl: time.Hour, targets: []target{
		{id: "aa", addr: aa.addr}, {id: "bb", addr: bb.addr, rank: 1}, {id: "cc", addr: cc.addr, rank: 2},
	}})
	for i, h := range goodHeaders {
		client := dial(t, r.addr)
		send(t, client, h.header)
		roundTrip(t, client)
		want := line{Client: client.LocalAddr().String(), Backend: "aa"}
		switch h.from {
		case "203.0.113.7:4000":
			want = line{Client: h.from, Country: "BR", Region: "bb", Backend: "bb"}
		case "[2001:db8::7]:4000":
			want = line{Client: h.from, Country: "CA", Region: "cc", Backend: "cc"}
		}
		client.Close()
		got := r.expectEnd(t, i+1, endClosed)
		if got.Client != want.Client || got.Country != want.Country || got.Region != want.Region || got.Backend != want.Backend {
			t.Errorf("%s: client %s %s %s went to %s; want %s %s %s to %s", h.name,
				got.Client, got.Country, got.Region, got.Backend, want.Client, want.Country, want.Region, want.Backend)
		}
		if got.BytesIn != 4 || got.BytesOut != 4 {
			t.Errorf("%s: %d bytes in, %d out; want 4, 4: the header does not count", h.name, got.BytesIn, got.BytesOut)
		}
	}
	// Bindings use the header's addresses too.
	if n := r.router.Bindings(); n != 3 {
		t.Errorf("%d clients bound, want 3: two from headers and the socket's", n)
	}
}

// Data that is no header is refused at once, however much follows, and never reaches a backend.
func caseHeaderRefused(t *testing.T, start starter) {
	b := newBackend(t, nil)
	r := start(t, setup{Config: trusting, targets: b.targets()})
	for i, h := range badHeaders {
		client := dial(t, r.addr)
		send(t, client, h.header)
		expectClosed(t, client)
		r.expectEnd(t, i+1, endBadHeader)
	}
	endless := dial(t, r.addr)
	for {
		if _, err := endless.Write(make([]byte, 64<<10)); err != nil {
			if errors.Is(err, os.ErrDeadlineExceeded) {
				t.Error("endless invalid data is never refused")
			}
			break
		}
	}
	r.expectEnd(t, len(badHeaders)+1, endBadHeader)
	if n := b.accepted(); n != 0 {
		t.Errorf("%d connections reached the backend", n)
	}
}

// A header may arrive in segments of one byte.
func caseHeaderInPieces(t *testing.T, start starter) {
	b := newBackend(t, echo)
	r := start(t, setup{Config: trusting, places: places, targets: b.targets()})
	for i, h := range goodHeaders[:8] {
		client := dial(t, r.addr)
		for i := range len(h.header) {
			send(t, client, h.header[i:i+1])
		}
		roundTrip(t, client)
		client.Close()
		if got := r.expectEnd(t, i+1, endClosed); h.from != "" && got.Client != h.from {
			t.Errorf("%s: client %s, want %s", h.name, got.Client, h.from)
		}
	}
}

// Bytes after the header in the same segment are the client's data, even if they look
// like another header or the segment has the FIN.
func caseHeaderAndData(t *testing.T, start starter) {
	b := newBackend(t, echo)
	r := start(t, setup{Config: trusting, targets: b.targets()})
	for i, h := range goodHeaders {
		client := dial(t, r.addr)
		cork(t, client)
		send(t, client, h.header)
		send(t, client, "PROXY TCP4 and so on\r\n")
		closeWrite(t, client)
		expect(t, client, "PROXY TCP4 and so on\r\n")
		expectEOF(t, client)
		if got := r.expectEnd(t, i+1, endClosed); got.BytesIn != 22 || got.BytesOut != 22 {
			t.Errorf("%s: %d bytes in, %d out; want 22, 22", h.name, got.BytesIn, got.BytesOut)
		}
	}
	if s := r.slot(t, "b"); s.BytesIn != 22*uint64(len(goodHeaders)) {
		t.Errorf("backend's figures: %d bytes in, want %d", s.BytesIn, 22*len(goodHeaders))
	}
}

// A client that must send a header and sends none, or half of one, is closed after the
// timeout. A client that has sent its header may be silent afterwards.
func caseHeaderTimeout(t *testing.T, start starter) {
	const timeout = 200 * time.Millisecond
	b := newBackend(t, echo)
	r := start(t, setup{Config: trusting, targets: b.targets()})
	m := watchStalls(t)
	done := dial(t, r.addr)
	send(t, done, goodHeaders[0].header)
	roundTrip(t, done)
	r.Configure(Settings{Trusted: loopback, HeaderTimeout: timeout, AccessLog: true}) // not earlier, so that the first client is in time
	for i, begin := range []string{"", "PROXY TCP4 203.0", goodHeaders[4].header[:20]} {
		began := time.Now()
		client := dial(t, r.addr)
		_, _ = client.Write([]byte(begin)) // fails if connecting took longer than the timeout
		expectClosed(t, client)
		elapsed := time.Since(began)
		if elapsed < timeout {
			t.Errorf("after %q: closed after %v, want no earlier than %v", begin, elapsed, timeout)
		}
		m.checkAtMost(t, elapsed, 2*timeout)
		r.expectEnd(t, i+1, endBadHeader)
	}
	if n := b.accepted(); n != 1 {
		t.Errorf("%d connections reached the backend, want 1", n)
	}
	roundTrip(t, done)
}

// A header from an untrusted address is data and does not change the client's address.
func caseHeaderUntrusted(t *testing.T, start starter) {
	for _, trusted := range [][]netip.Prefix{nil, {netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("::1/128")}} {
		b := newBackend(t, nil)
		r := start(t, setup{Trusted: trusted, places: places, targets: b.targets()})
		client, server := pair(t, r, b)
		send(t, client, goodHeaders[0].header)
		expect(t, server, goodHeaders[0].header)
		client.Close()
		server.Close()
		if got := r.expectEnd(t, 1, endClosed); got.Client != client.LocalAddr().String() || got.Country != "" {
			t.Errorf("trusted %v: client %s in %q, want the socket's address", trusted, got.Client, got.Country)
		}
	}
}

// TestTrusts checks addresses with and without a zone.
func TestTrusts(t *testing.T) {
	s := Settings{Trusted: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("fe80::/10")}}
	for addr, want := range map[string]bool{
		"10.1.2.3": true, "11.1.2.3": false, "fe80::1": true, "fe80::1%eth0": true, "2001:db8::1": false,
	} {
		if got := s.trusts(netip.MustParseAddr(addr)); got != want {
			t.Errorf("trusts(%s) = %v, want %v", addr, got, want)
		}
	}
	if (&Settings{}).trusts(netip.MustParseAddr("127.0.0.1")) {
		t.Error("an address is trusted without prefixes")
	}
}
