package services

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// startTLSService starts a POP with a certificate directory and a service that
// terminates TLS; its backend gets plaintext. columns are more columns of the
// service. base is the path of the certificate and its key, without .crt and
// .key.
func startTLSService(t *testing.T, relay string, backend harness.Row, cert harness.IssuedCert, columns map[string]string) (p *harness.POP, addr, base string) {
	t.Helper()
	addr = harness.FreeAddress(t)
	p = harness.NewPOP(t, relay, harness.NoHealthChecks, harness.NoAffinity, noHeaderTimeout, harness.LongConnectTimeout)
	dir := p.Dir + "/certs"
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	p.SetEnv("EDGEPROXY_CERT_DIR", dir)
	base = dir + "/site"
	cert.Install(t, base)
	p.Seed(t, backend.WithApp("site"))
	p.Start(t)
	all := map[string]string{"listen": addr, "mode": "tls-terminate", "sni": "site.example,*.site.example"}
	maps.Copy(all, columns)
	p.SQL(t, harness.InsertServiceSQL("site", all))
	harness.WaitForListener(t, addr)
	return p, addr, base
}

// connectTLS returns a connection after its handshake. It is closed when the test ends.
func connectTLS(t *testing.T, addr string, config *tls.Config) *harness.TLSConn {
	t.Helper()
	s, err := harness.DialTLS(addr, config, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

// connectGreeted is connectTLS that also reads the backend's greeting.
func connectGreeted(t *testing.T, addr string, config *tls.Config) *harness.TLSConn {
	t.Helper()
	s := connectTLS(t, addr, config)
	if _, err := s.R.ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	return s
}

// TestTerminate: the POP ends the client's TLS, with a protocol that both
// support, and sends the backend the plaintext.
func TestTerminate(t *testing.T) {
	needs.Declare(t)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		ca := harness.NewCA(t)
		_, addr, base := startTLSService(t, relay, harness.StartBackend(t, "plain", "sa").Row(), ca.Issue(t, "site.example", "*.site.example"), map[string]string{"alpn": "h2,http/1.1"})
		// The POP has this certificate, but the service does not have its name.
		ca.Issue(t, "other.example").Install(t, base+"-other")
		for _, tt := range []struct {
			name, protocol string
			offers         []string
		}{
			{"site.example", "h2", []string{"http/1.1", "h2"}},
			{"www.site.example", "http/1.1", []string{"x", "http/1.1"}},
			{"site.example", "", nil},
		} {
			s := connectTLS(t, addr, ca.ClientConfig(tt.name, tt.offers...))
			if got := s.ConnectionState().NegotiatedProtocol; got != tt.protocol {
				t.Errorf("%s %v: protocol %q, want %q", tt.name, tt.offers, got, tt.protocol)
			}
			if line, err := s.R.ReadString('\n'); err != nil || !strings.HasPrefix(line, "Backend: plain") {
				t.Errorf("%s: %q, %v", tt.name, line, err)
			}
			if err := s.Echo("over plain TCP"); err != nil {
				t.Errorf("%s: %v", tt.name, err)
			}
			s.Close()
		}
		for name, refused := range map[string]string{"": "unrecognized name", "other.example": "unrecognized name"} {
			if _, err := harness.ReadGreeting(addr, ca.ClientConfig(name), nil); err == nil || !strings.Contains(err.Error(), refused) {
				t.Errorf("%q: %v, want %s", name, err, refused)
			}
		}
		if _, err := harness.ReadGreeting(addr, ca.ClientConfig("site.example", "x"), nil); err == nil || !strings.Contains(err.Error(), "no application protocol") {
			t.Errorf("a protocol that nobody speaks: %v", err)
		}
		c := harness.ClientsOf(addr).Connect(t, []byte("GET / HTTP/1.1\r\n\r\n"))
		if got, _ := harness.ReadAll(c); strings.Contains(got, "Backend") {
			t.Errorf("without TLS %q", got)
		}
	})
}

// TestTerminateHalves: each side can close its direction and go on to use the
// other one, and all data arrives unchanged.
func TestTerminateHalves(t *testing.T) {
	needs.Declare(t, needs.Time)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		ca := harness.NewCA(t)
		const size = 8 << 20
		data := bytes.Repeat([]byte("0123456789abcdef\x00\xff"), size/18+1)[:size]
		sum := sha256.Sum256(data)
		// The first byte selects the side that closes its direction first. With
		// c it is the client, and the backend then returns the checksum and the
		// data. With b it is the backend, which then reads to the end.
		heard := make(chan [32]byte, 1)
		backend := harness.StartHandler(t, func(c *net.TCPConn) {
			r := bufio.NewReader(c)
			kind, err := r.ReadByte()
			if err != nil {
				return
			}
			if kind == 'b' {
				_, _ = c.Write(data)
				_ = c.CloseWrite()
			}
			all, err := io.ReadAll(r)
			if err != nil {
				return
			}
			if kind == 'b' {
				heard <- sha256.Sum256(all)
				return
			}
			got := sha256.Sum256(all)
			_, _ = c.Write(got[:])
			_, _ = c.Write(all)
		})
		_, addr, _ := startTLSService(t, relay, harness.BackendRow("plain", "sa", backend), ca.Issue(t, "site.example"), nil)

		s := connectTLS(t, addr, ca.ClientConfig("site.example"))
		if _, err := s.Write(append([]byte("c"), data...)); err != nil {
			t.Fatal(err)
		}
		if err := s.CloseWrite(); err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(s.R); err != nil || !bytes.Equal(got, append(sum[:], data...)) {
			t.Errorf("after the client ended: %d bytes, %v", len(got), err)
		}

		s = connectTLS(t, addr, ca.ClientConfig("site.example"))
		if _, err := io.WriteString(s, "b"); err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(s.R); err != nil || !bytes.Equal(got, data) {
			t.Errorf("from a backend that ended: %d bytes, %v", len(got), err)
		}
		if _, err := s.Write(data); err != nil {
			t.Fatalf("to a backend that has ended its own direction: %v", err)
		}
		if err := s.CloseWrite(); err != nil {
			t.Fatal(err)
		}
		select {
		case got := <-heard:
			if got != sum {
				t.Error("the backend got something else")
			}
		case <-time.After(harness.WaitTimeout):
			t.Error("the backend does not hear the client's end")
		}
	})
}

// TestCertificatesReplaced: while 50 clients connect each second, half a
// certificate is written over a certificate, and then that and its key are
// replaced one after the other. Every handshake succeeds, the new certificate
// is served within five seconds, and an open connection goes on.
func TestCertificatesReplaced(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Time)
	ca := harness.NewCA(t)
	p, addr, base := startTLSService(t, harness.NoAffinity, harness.StartBackend(t, "plain", "sa").Row(), ca.Issue(t, "site.example"), nil)
	harness.Eventually(t, harness.WaitTimeout, func() error { _, err := harness.ReadGreeting(addr, ca.ClientConfig("site.example"), nil); return err })
	open := connectGreeted(t, addr, ca.ClientConfig("site.example"))

	var served, last atomic.Int64 // number of handshakes, and serial number of the certificate in the last one
	var all sync.WaitGroup
	stop := make(chan struct{})
	failures := make(chan error, 1) // only the first one is kept
	all.Go(func() {
		pace := time.NewTicker(time.Second / 50)
		defer pace.Stop()
		for {
			select {
			case <-stop:
				return
			case <-pace.C:
			}
			all.Go(func() {
				s, err := harness.DialTLS(addr, ca.ClientConfig("site.example"), nil)
				if err != nil {
					select {
					case failures <- err:
					default:
					}
					return
				}
				last.Store(s.ConnectionState().PeerCertificates[0].SerialNumber.Int64())
				served.Add(1)
				s.Close()
			})
		}
	})
	rounds := 2
	if needs.IsTimed(t) {
		rounds = 10
	}
	for range rounds {
		next := ca.Issue(t, "site.example")
		harness.Overwrite(t, base+".crt", next.Crt[:len(next.Crt)/2])
		harness.Eventually(t, harness.WaitTimeout, func() error {
			if served.Load() == 0 {
				return errors.New("nobody has come")
			}
			return p.Log.CheckLine("incomplete or not PEM")
		})
		next.Install(t, base)
		began := time.Now()
		harness.Eventually(t, harness.WaitTimeout, func() error {
			if got := last.Load(); got != next.Serial {
				return fmt.Errorf("certificate %d is served, want %d", got, next.Serial)
			}
			return nil
		})
		expectWithin(t, 5*time.Second, began, "serving the new certificate")
	}
	close(stop)
	all.Wait()
	select {
	case err := <-failures:
		t.Errorf("after %d handshakes: %v", served.Load(), err)
	default:
		t.Logf("%d handshakes", served.Load())
	}
	if err := open.Echo("still there?"); err != nil {
		t.Errorf("a connection that was open: %v", err)
	}
}

// TestTerminateBreaks: a reset on one side is an error on the other side and
// not a clean end, which would make a truncated message look complete. The idle
// timeout ends a connection as it does without TLS.
func TestTerminateBreaks(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Time)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		ca := harness.NewCA(t)
		heard := make(chan error, 1) // how the client's direction ended
		backend := harness.StartHandler(t, func(c *net.TCPConn) {
			first := make([]byte, 1)
			if _, err := io.ReadFull(c, first); err != nil {
				return
			}
			_, _ = io.WriteString(c, "half a mess")
			if first[0] == 'r' {
				harness.ResetConn(c)
				return
			}
			_, err := io.ReadAll(c)
			heard <- err
		})
		p, addr, _ := startTLSService(t, relay, harness.BackendRow("plain", "sa", backend), ca.Issue(t, "site.example"), map[string]string{"sni": "site.example", "idle_timeout_secs": "5"})
		open := func(first string) (*harness.TLSConn, net.Conn) {
			t.Helper()
			var under net.Conn
			s, err := harness.DialTLS(addr, ca.ClientConfig("site.example"), func(c net.Conn) net.Conn { under = c; return c })
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { s.Close() })
			if _, err := io.WriteString(s, first); err != nil {
				t.Fatal(err)
			}
			if _, err := io.ReadFull(s.R, make([]byte, len("half a"))); err != nil && first != "r" {
				t.Fatal(err)
			}
			return s, under
		}
		s, _ := open("r")
		if got, err := io.ReadAll(s.R); err == nil || !isRefusal(err) {
			t.Errorf("after the backend's reset %q, %v; want an error", got, err)
		}

		_, under := open("c")
		harness.ResetConn(under.(*net.TCPConn))
		select {
		case err := <-heard:
			if !errors.Is(err, syscall.ECONNRESET) {
				t.Errorf("after the client's reset the backend reads %v, want a reset", err)
			}
		case <-time.After(harness.WaitTimeout):
			t.Error("the backend does not hear of the client's reset")
		}

		began := time.Now()
		s, _ = open("i")
		if _, err := io.ReadAll(s.R); err != nil && !isRefusal(err) {
			t.Errorf("a silent connection: %v", err)
		}
		if took := time.Since(began); took < 4800*time.Millisecond {
			t.Errorf("it ended after %s, want 5s", took)
		}
		expectWithin(t, 14*time.Second, began, "an idle timeout of 5 s")
		p.WaitForEnded(t, "idle_timeout", 1)
	})
}
