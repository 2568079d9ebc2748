package mux

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"io"
	"math/big"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/rs/zerolog"
)

// BenchmarkBulk measures the CPU seconds for each GB that a backend sends: through a link, and
// through a relay with TLS on both sides, which is the usual way without a link.
func BenchmarkBulk(b *testing.B) {
	const size = 1 << 30
	config := selfSigned(b)
	chunk := make([]byte, 64<<10)
	send := func(c net.Conn) {
		for range size / len(chunk) {
			if _, err := c.Write(chunk); err != nil {
				break
			}
		}
		_ = c.Close()
	}
	backend := listen(b, func(c *net.TCPConn) { send(c) })
	secureBackend := listen(b, func(c *net.TCPConn) { send(tls.Server(c, config)) })
	overTLS := func(addr netip.AddrPort) net.Conn {
		c, err := tls.Dial("tcp", addr.String(), &tls.Config{InsecureSkipVerify: true})
		if err != nil {
			b.Fatal(err)
		}
		return c
	}
	relay := listen(b, func(c *net.TCPConn) {
		client, server := tls.Server(c, config), overTLS(secureBackend)
		_, _ = io.Copy(client, server)
		_, _ = client.Close(), server.Close()
	})
	remote := New(Config{Endpoint: func(string) (mesh.Endpoint, time.Duration, error) {
		return mesh.Endpoint{Addr: backend}, time.Second, nil
	}}, zerolog.Nop())
	defer remote.Close()
	peer := listen(b, func(c *net.TCPConn) { remote.Serve("local", tls.Server(c, config)) })
	local := New(Config{Open: func(context.Context, string) (net.Conn, error) { return overTLS(peer), nil }}, zerolog.Nop())
	defer local.Close()

	for name, open := range map[string]func() net.Conn{
		"tunnel":     func() net.Conn { return dial(b, local, "x") },
		"TLS, twice": func() net.Conn { return overTLS(relay) },
	} {
		b.Run(name, func(b *testing.B) {
			before := cpu()
			for b.Loop() {
				c := open()
				if n, err := io.Copy(io.Discard, c); err != nil || n != size {
					b.Fatalf("%d bytes, %v", n, err)
				}
				_ = c.Close()
			}
			b.ReportMetric((cpu()-before).Seconds()/float64(b.N), "CPU-s/GB")
		})
	}
}

// cpu returns the processor time of this process.
func cpu() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

func selfSigned(t testing.TB) *tls.Config {
	t.Helper()
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}}
}
