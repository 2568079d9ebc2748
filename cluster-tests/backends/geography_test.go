package backends

import (
	"fmt"
	"io"
	"net"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestGeography: a client goes to a backend in its own region. If no backend
// serves that, or the client's place is unknown, it goes to one in the POP's
// region.
func TestGeography(t *testing.T) {
	needs.Declare(t)
	p := harness.StartPOP(t, harness.StartBackends(t, "sa", "eu", "ap", "us"), append(harness.TrustProxyHeaders, "EDGEPROXY_REGION=us", "EDGEPROXY_BINDING_TTL_SECS=0")...)
	for _, c := range []struct{ who, from, country, want string }{
		{"Brazil", "200.160.2.3", "BR", "sa-1"},
		{"Germany", "193.99.144.80", "DE", "eu-1"},
		{"Japan", "203.178.141.194", "JP", "ap-1"},
		{"America", "8.8.8.8", "US", "us-1"},
		{"Kenya, which no backend serves", "197.248.0.1", "KE", "us-1"},
		{"Germany by IPv6", "2a01:4f8::1", "DE", "eu-1"},
		{"Brazil by IPv6", "2001:12ff::10", "BR", "sa-1"},
		{"Brazil mapped into IPv6", "::ffff:200.160.2.3", "BR", "sa-1"},
		{"private", "192.168.1.1", "", "us-1"},
		{"private IPv6", "fd00::1", "", "us-1"},
		{"loopback", "127.0.0.1", "", "us-1"},
		{"carrier's NAT", "100.64.1.1", "", "us-1"},
		{"unknown to the database", "240.0.0.1", "", "us-1"},
		{"unknown IPv6", "3fff::1", "", "us-1"},
	} {
		for version := byte(1); version <= 2; version++ {
			v, err := p.DialBackendWith(harness.ProxyHeader(version, c.from))
			if err != nil {
				t.Errorf("%s, version %d: %v", c.who, version, err)
				continue
			}
			v.Close()
			if v.Backend != c.want {
				t.Errorf("%s, version %d: went to %s, want %s", c.who, version, v.Backend, c.want)
			}
		}
		if e := p.Explain(t, c.from); e.Chosen != c.want || e.Country != c.country {
			t.Errorf("%s: explain says country %q and %s, want %q and %s", c.who, e.Country, e.Chosen, c.country, c.want)
		}
	}
	p.ExpectLog(t, `"client":"200.160.2.3:40000"`, `"country":"BR"`, `"region":"sa"`, `"backend":"sa-1"`, `"reason":"client_region"`, `"end":"closed"`)
}

// TestHeaderWithoutAddress: LOCAL, UNKNOWN and UNSPEC headers name no client,
// so the address of the connection counts.
func TestHeaderWithoutAddress(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, harness.StartBackends(t, "sa", "eu"), append(harness.TrustProxyHeaders, "EDGEPROXY_REGION=eu")...)
	const signature = "\r\n\r\n\x00\r\nQUIT\n"
	for name, h := range map[string]string{
		"v1 UNKNOWN":                "PROXY UNKNOWN\r\n",
		"v1 UNKNOWN with addresses": "PROXY UNKNOWN ffff::1 ffff::2 1 2\r\n",
		"v2 LOCAL":                  signature + "\x20\x00\x00\x00",
		"v2 LOCAL with an address":  signature + "\x20\x11\x00\x0c\xc8\xa0\x02\x03\xc0\x00\x02\x01\x9c\x40\x01\xbb",
		"v2 PROXY UNSPEC":           signature + "\x21\x00\x00\x00",
	} {
		v, err := p.DialBackendWith([]byte(h))
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if v.Backend != "eu-1" {
			t.Errorf("%s: went to %s, want the POP's region", name, v.Backend)
		}
		v.CheckAlive(t)
		v.Close()
	}
	if err := p.Log.CheckLine(`"client":"200.160.2.3`); err == nil {
		t.Error("an address of a LOCAL header counted")
	}
}

// TestHeaderIsFramed: bytes that follow the header in the same packet reach the
// backend, and a header may arrive byte by byte.
func TestHeaderIsFramed(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, harness.StartBackends(t, "sa", "eu"), append(harness.TrustProxyHeaders, "EDGEPROXY_REGION=eu")...)
	for version := byte(1); version <= 2; version++ {
		v, err := p.DialBackendWith(append(harness.ProxyHeader(version, "200.160.2.3"), "early\n"...))
		if err != nil {
			t.Fatal(err)
		}
		if line, err := v.R.ReadString('\n'); err != nil || line != "[sa-1] Echo: early\n" {
			t.Errorf("version %d: what came with the header came back as %q, %v", version, line, err)
		}
		v.CheckAlive(t)
		v.Close()

		c := p.Connect(t, nil)
		for _, b := range harness.ProxyHeader(version, "200.160.2.3") {
			if _, err := c.Write([]byte{b}); err != nil {
				t.Fatal(err)
			}
		}
		line := make([]byte, len("Backend: sa-1"))
		if _, err := io.ReadFull(c, line); err != nil || string(line) != "Backend: sa-1" {
			t.Errorf("version %d byte by byte: %q, %v", version, line, err)
		}
	}
}

// TestHeaderOfOthersIsData: a PROXY header from an untrusted address has no
// effect, and reaches the backend as data.
func TestHeaderOfOthersIsData(t *testing.T) {
	needs.Declare(t, needs.Time)
	rows := harness.StartBackends(t, "sa", "eu")
	for name, env := range map[string][]string{
		"off":           {"EDGEPROXY_PROXY_PROTOCOL=off"},
		"others' trust": {"EDGEPROXY_PROXY_PROTOCOL=on", "EDGEPROXY_TRUSTED_PROXIES=127.0.0.2,10.0.0.0/8"},
	} {
		p := harness.StartPOP(t, rows, append(env, "EDGEPROXY_REGION=eu")...)
		v := p.ConnectToBackend(t, "") // greeted without having sent a byte
		if v.Backend != "eu-1" {
			t.Errorf("%s: went to %s", name, v.Backend)
		}
		v, err := p.DialBackendWith(harness.ProxyHeader(1, "200.160.2.3"))
		if err != nil {
			t.Fatal(err)
		}
		want := fmt.Sprintf("[eu-1] Echo: %s\n", "PROXY TCP4 200.160.2.3 192.0.2.1 40000 443")
		if line, err := v.R.ReadString('\n'); err != nil || line != want {
			t.Errorf("%s: the backend got %q, %v, want the header", name, line, err)
		}
		v.Close()
	}

	// A header from a trusted address counts.
	p := harness.StartPOP(t, rows, "EDGEPROXY_PROXY_PROTOCOL=on", "EDGEPROXY_TRUSTED_PROXIES=127.0.0.2", "EDGEPROXY_REGION=eu")
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}, Timeout: harness.WaitTimeout}
	c, err := d.Dial("tcp", p.Listen)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Write(harness.ProxyHeader(1, "200.160.2.3")); err != nil {
		t.Fatal(err)
	}
	line := make([]byte, len("Backend: sa-1"))
	if _, err := io.ReadFull(c, line); err != nil || string(line) != "Backend: sa-1" {
		t.Errorf("a trusted peer's client: %q, %v", line, err)
	}
}
