package proxy

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net/netip"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	proxyproto "github.com/pires/go-proxyproto"
	"github.com/pires/go-proxyproto/tlvparse"
)

// TestGreeting checks that a backend first gets the client's address.
func TestGreeting(t *testing.T) {
	const from, to = "203.0.113.7:4000", "198.51.100.1:443"
	header := "PROXY TCP4 203.0.113.7 198.51.100.1 4000 443\r\n"
	for _, impl := range implementations {
		for _, version := range []mesh.ProxyVersion{mesh.ProxyV1, mesh.ProxyV2} {
			for _, behind := range []bool{false, true} { // another proxy
				t.Run(fmt.Sprintf("%s %s behind %v", impl.name, version, behind), func(t *testing.T) {
					b := newBackend(t, nil)
					s := setup{targets: []target{{id: "b", addr: b.addr, out: version}}}
					if behind {
						s.Trusted = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
					}
					r := start(t, impl.make, s)
					c := dial(t, r.addr)
					wantFrom, wantTo := c.LocalAddr().String(), r.addr.String()
					if behind {
						_, _ = io.WriteString(c, header)
						wantFrom, wantTo = from, to
					}
					_, _ = io.WriteString(c, "hello")
					back := b.next(t)
					_ = back.SetDeadline(time.Now().Add(patience))
					in := bufio.NewReader(back)
					h, err := proxyproto.Read(in)
					if err != nil || h.Version != byte(version) || h.SourceAddr.String() != wantFrom || h.DestinationAddr.String() != wantTo {
						t.Fatalf("%+v, %v; want version %s from %s to %s", h, err, version, wantFrom, wantTo)
					}
					rest := make([]byte, 5)
					if _, err := io.ReadFull(in, rest); err != nil || string(rest) != "hello" {
						t.Errorf("after the header: %q, %v", rest, err)
					}
				})
			}
		}
	}
}

// TestGreetingOfTLS checks that version 2 also has the name, the protocol and the version of TLS.
func TestGreetingOfTLS(t *testing.T) {
	for _, impl := range implementations {
		t.Run(impl.name, func(t *testing.T) {
			b := newBackend(t, nil)
			r := startServices(t, impl, setup{Certificates: onlyCert{certFor(t, "a.example")}, targets: []target{{id: "b", addr: b.addr, out: mesh.ProxyV2}}},
				mesh.Service{Mode: mesh.TLSTerminate, SNI: []string{"*.example"}, ALPN: []string{"x"}})
			c := tls.Client(dial(t, r.addr), &tls.Config{ServerName: "a.example", InsecureSkipVerify: true, NextProtos: []string{"x"}})
			_, _ = io.WriteString(c, "hello")
			back := b.next(t)
			_ = back.SetDeadline(time.Now().Add(patience))
			in := bufio.NewReader(back)
			h, err := proxyproto.Read(in)
			if err != nil {
				t.Fatal(err)
			}
			got := map[proxyproto.PP2Type]string{}
			tlvs, _ := h.TLVs()
			for _, tlv := range tlvs {
				got[tlv.Type] = string(tlv.Value)
			}
			if got[proxyproto.PP2_TYPE_AUTHORITY] != "a.example" || got[proxyproto.PP2_TYPE_ALPN] != "x" || h.SourceAddr.String() != c.LocalAddr().String() {
				t.Errorf("%+v with %q", h, got)
			}
			ssl, _ := tlvparse.FindSSL(tlvs)
			if version, _ := ssl.SSLVersion(); !ssl.ClientSSL() || ssl.Verified() || version != "TLSv1.3" {
				t.Errorf("got %+v, want TLS 1.3 without a verified client", ssl)
			}
			rest := make([]byte, 5)
			if _, err := io.ReadFull(in, rest); err != nil || string(rest) != "hello" {
				t.Errorf("after the header: %q, %v", rest, err)
			}
		})
	}
}
