package proxy

import (
	"bufio"
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// certFor returns a certificate for the names.
func certFor(t testing.TB, names ...string) tls.Certificate {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: names, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}
}

// onlyCert provides the same certificate to every client.
type onlyCert struct{ one tls.Certificate }

func (c onlyCert) GetCertificate(*tls.ClientHelloInfo, []string) (*tls.Certificate, error) {
	return &c.one, nil
}

func (onlyCert) ChallengeCertificate(string) *tls.Certificate { return nil }
func (onlyCert) HTTPChallenges() []mesh.Challenge             { return nil }

// secureBackend is a TLS server that sends its name and protocol, then echoes.
func secureBackend(t testing.TB, name string) *backend {
	config := &tls.Config{Certificates: []tls.Certificate{certFor(t, name)}, NextProtos: []string{"h2", "x"}}
	return newBackend(t, func(c *net.TCPConn) {
		s := tls.Server(c, config)
		if s.Handshake() != nil {
			return
		}
		fmt.Fprintf(s, "%s %s\n", name, s.ConnectionState().NegotiatedProtocol)
		_, _ = io.Copy(s, s)
	})
}

// startServices starts a relay with a port that has these services.
func startServices(t testing.TB, impl implementation, s setup, services ...mesh.Service) *relay {
	t.Helper()
	s.port = NewPort()
	if s.HeaderTimeout == 0 {
		s.HeaderTimeout = patience
	}
	r := start(t, impl.make, s)
	r.relayUnderTest.(counting).Set(s.port, services...)
	return r
}

func passthrough(app string, names ...string) mesh.Service {
	return mesh.Service{App: app, Mode: mesh.TLSPassthrough, SNI: names}
}

// slowConn sends every byte in a segment of its own.
type slowConn struct{ *net.TCPConn }

func (c slowConn) Write(b []byte) (int, error) {
	for i := range b {
		if _, err := c.TCPConn.Write(b[i : i+1]); err != nil {
			return i, err
		}
	}
	return len(b), nil
}

func TestPassthrough(t *testing.T) {
	for _, impl := range implementations {
		t.Run(impl.name, func(t *testing.T) {
			a, b, rest := secureBackend(t, "a.example"), secureBackend(t, "b.example"), secureBackend(t, "rest")
			r := startServices(t, impl, setup{targets: []target{{id: "a", addr: a.addr, app: "a"}, {id: "b", addr: b.addr, app: "b"}, {id: "rest", addr: rest.addr, app: "rest"}}},
				passthrough("a", "a.example"), passthrough("b", "*.b.example", "b.example"))
			ask := func(name string, wrap func(*net.TCPConn) net.Conn, protocols ...string) (string, error) {
				c := dial(t, r.addr)
				defer c.Close()
				client := tls.Client(wrap(c), &tls.Config{ServerName: name, InsecureSkipVerify: true, NextProtos: protocols})
				if _, err := io.WriteString(client, "ping\n"); err != nil {
					return "", err
				}
				in := bufio.NewReader(client)
				server, _ := in.ReadString('\n')
				echoed, err := in.ReadString('\n')
				return server + echoed, err
			}
			plain := func(c *net.TCPConn) net.Conn { return c }
			slow := func(c *net.TCPConn) net.Conn { return slowConn{c} }
			for _, c := range []struct {
				name, want string
				wrap       func(*net.TCPConn) net.Conn
			}{
				{"a.example", "a.example h2\nping\n", plain}, {"A.Example.", "a.example h2\nping\n", plain}, {"b.example", "b.example h2\nping\n", plain},
				{"www.b.example", "b.example h2\nping\n", plain}, {"a.example", "a.example h2\nping\n", slow},
			} {
				if got, err := ask(c.name, c.wrap, "h2"); got != c.want {
					t.Errorf("%s: %q, %v; want %q", c.name, got, err, c.want)
				}
			}
			for _, name := range []string{"c.example", "x.www.b.example", ""} {
				if got, err := ask(name, plain); err == nil || !strings.Contains(err.Error(), "unrecognized name") {
					t.Errorf("%q: %q, %v; want an alert", name, got, err)
				}
			}
			r.relayUnderTest.(counting).Set(r.port, passthrough("a", "a.example"), passthrough("rest", "*"))
			for _, name := range []string{"c.example", "b.example", ""} {
				if got, err := ask(name, plain, "x"); got != "rest x\nping\n" {
					t.Errorf("%q after the services have changed: %q, %v", name, got, err)
				}
			}
		})
	}
}

// TestNoHello checks that a client without a ClientHello gets an alert.
func TestNoHello(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	for _, impl := range implementations {
		t.Run(impl.name, func(t *testing.T) {
			b := secureBackend(t, "a.example")
			r := startServices(t, impl, setup{HeaderTimeout: 300 * time.Millisecond, targets: b.targets()}, passthrough("", "a.example"))
			long := append([]byte("\x16\x03\x01\x40\x00\x01\x01\x00\x00"), make([]byte, 1<<16)...)
			for name, sent := range map[string]string{"http": "GET / HTTP/1.1\r\n\r\n", "too long": string(long), "cut short": "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03", "nothing": ""} {
				c := dial(t, r.addr)
				_, _ = io.WriteString(c, sent)
				got, err := io.ReadAll(c)
				// Unread bytes of the long one cause a reset, which may overtake the alert.
				if string(got) != "\x15\x03\x03\x00\x02\x02\x32" && !(name == "too long" && err != nil) {
					t.Errorf("%s: %q, %v; want an alert", name, got, err)
				}
				c.Close()
			}
			eventually(t, "all are counted", func() bool { return r.Stats().Ended["bad_client_hello"] == 4 })
			if b.accepted() != 0 {
				t.Errorf("%d connections have reached the backend", b.accepted())
			}
		})
	}
}

func TestTerminate(t *testing.T) {
	for _, impl := range implementations {
		t.Run(impl.name, func(t *testing.T) {
			b := newBackend(t, echo)
			r := startServices(t, impl, setup{Certificates: onlyCert{certFor(t, "a.example")}, targets: []target{{id: "b", addr: b.addr, app: "a"}}},
				mesh.Service{App: "a", Mode: mesh.TLSTerminate, SNI: []string{"a.example"}, ALPN: []string{"h2", "x"}})
			config := &tls.Config{ServerName: "a.example", InsecureSkipVerify: true, NextProtos: []string{"x", "y"}, ClientSessionCache: tls.NewLRUClientSessionCache(1)}
			data := bytes.Repeat([]byte("0123456789abcdef"), 1<<16)
			for round := range 2 {
				c := tls.Client(slowStart{dial(t, r.addr)}, config)
				go func() {
					_, _ = c.Write(data)
					_ = c.CloseWrite() // passed on as a FIN, so the echo ends
				}()
				got, err := io.ReadAll(c)
				st := c.ConnectionState()
				if err != nil || !bytes.Equal(got, data) || st.NegotiatedProtocol != "x" || st.DidResume != (round == 1) {
					t.Errorf("round %d: %d of %d bytes, %v, protocol %q, resumed %v", round, len(got), len(data), err, st.NegotiatedProtocol, st.DidResume)
				}
				c.Close()
			}
			c := dial(t, r.addr)
			old := tls.Client(c, &tls.Config{ServerName: "a.example", InsecureSkipVerify: true, MaxVersion: tls.VersionTLS11, MinVersion: tls.VersionTLS10})
			if err := old.Handshake(); err == nil {
				t.Error("TLS 1.1 was accepted")
			}
			eventually(t, "it is counted", func() bool { return r.Stats().Ended["tls_handshake_failed"] == 1 })
		})
	}
}

// slowStart sends the first byte in a segment of its own.
type slowStart struct{ *net.TCPConn }

func (c slowStart) Write(b []byte) (int, error) {
	if n, err := c.TCPConn.Write(b[:1]); err != nil || len(b) == 1 {
		return n, err
	}
	n, err := c.TCPConn.Write(b[1:])
	return n + 1, err
}

// TestTerminatedReset checks both directions: truncated data must not look complete.
func TestTerminatedReset(t *testing.T) {
	for _, impl := range implementations {
		t.Run(impl.name, func(t *testing.T) {
			b := newBackend(t, nil)
			r := startServices(t, impl, setup{Certificates: onlyCert{certFor(t, "a.example")}, targets: b.targets()},
				mesh.Service{Mode: mesh.TLSTerminate, SNI: []string{"*"}})
			open := func() (*net.TCPConn, *tls.Conn, *net.TCPConn) {
				raw := dial(t, r.addr)
				c := tls.Client(raw, &tls.Config{InsecureSkipVerify: true})
				if _, err := io.WriteString(c, "half"); err != nil {
					t.Fatal(err)
				}
				back := b.next(t)
				_ = back.SetDeadline(time.Now().Add(patience))
				if _, err := io.ReadFull(back, make([]byte, 4)); err != nil {
					t.Fatal(err)
				}
				return raw, c, back
			}
			raw, _, back := open()
			_ = raw.SetLinger(0)
			raw.Close()
			if n, err := back.Read(make([]byte, 1)); err == nil || errors.Is(err, io.EOF) {
				t.Errorf("the client reset, and the backend read %d bytes, %v", n, err)
			}
			raw, _, back = open()
			_ = back.SetLinger(0)
			back.Close()
			if n, err := io.Copy(io.Discard, raw); err == nil {
				t.Errorf("the backend reset, and the client's socket ended with a FIN after %d bytes", n)
			}
		})
	}
}

// TestServiceBounds checks a service's limit, and that closing a port keeps open connections.
func TestServiceBounds(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	for _, impl := range implementations {
		t.Run(impl.name, func(t *testing.T) {
			b := newBackend(t, echo)
			r := startServices(t, impl, setup{targets: b.targets()}, mesh.Service{Mode: mesh.TCP, MaxConnections: 2})
			ping := func(c *net.TCPConn) error {
				if _, err := io.WriteString(c, "x"); err != nil {
					return err // the kernel reports a reset only once
				}
				_, err := io.ReadFull(c, make([]byte, 1))
				return err
			}
			another := func() error { // the reset may arrive before connect returns
				c, err := net.DialTimeout("tcp", r.addr.String(), patience)
				if err != nil {
					return err
				}
				defer c.Close()
				return ping(c.(*net.TCPConn))
			}
			first, second := dial(t, r.addr), dial(t, r.addr)
			if err := errors.Join(ping(first), ping(second)); err != nil {
				t.Fatal(err)
			}
			if err := another(); err == nil || errors.Is(err, io.EOF) {
				t.Errorf("third connection with a limit of 2: %v, want a reset", err)
			}
			first.Close()
			eventually(t, "there is room again", func() bool { return another() == nil })
			eventually(t, "one is left", func() bool { return r.relayUnderTest.(counting).ServiceConnections()[""] == 1 })
			r.port.Close()
			eventually(t, "new connections are refused", func() bool {
				c, err := net.DialTimeout("tcp", r.addr.String(), time.Second)
				if err == nil {
					c.Close()
				}
				return err != nil
			})
			if err := ping(second); err != nil {
				t.Errorf("a connection that was open when its port was closed: %v", err)
			}
		})
	}
}

func TestServiceIdleTimeout(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	for _, impl := range implementations {
		t.Run(impl.name, func(t *testing.T) {
			b := newBackend(t, echo)
			service := mesh.Service{Mode: mesh.TCP, IdleTimeout: 300 * time.Millisecond}
			r := startServices(t, impl, setup{LingerTimeout: 100 * time.Millisecond, targets: b.targets()}, service)
			began := time.Now()
			c := dial(t, r.addr)
			if n, err := io.Copy(io.Discard, c); n != 0 || err != nil {
				t.Errorf("%d bytes, %v", n, err)
			}
			if elapsed := time.Since(began); elapsed < 300*time.Millisecond {
				t.Errorf("ended after %v", elapsed)
			}
			eventually(t, "it is counted", func() bool { return r.Stats().Ended["idle_timeout"] == 1 })
		})
	}
}

// TestPreludeGrows checks that a preread keeps all bytes, up to maxPreread.
func TestPreludeGrows(t *testing.T) {
	sent := bytes.Repeat([]byte("0123456789abcdef"), maxPreread/16+1)[:maxPreread]
	for _, step := range []int{1, 7, smallPreread, smallPreread + 1, maxPreread} {
		p := newPreread(false)
		for p.length < maxPreread {
			room := p.freeSpace()
			n := copy(room[:min(step, len(room))], sent[p.length:])
			if p.length += n; n == 0 {
				t.Fatalf("no room after %d bytes", p.length)
			}
		}
		if !bytes.Equal(p.payload(), sent) {
			t.Errorf("in steps of %d the payload differs from the bytes sent", step)
		}
		p.free()
	}
}
