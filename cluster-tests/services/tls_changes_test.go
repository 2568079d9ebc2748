package services

import (
	"bufio"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/pires/go-proxyproto"
)

// TestDrainOfTLS: when the time for a drain is over, the POP ends, even if TLS
// clients have not finished their handshake.
func TestDrainOfTLS(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Time)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		ca := harness.NewCA(t)
		p, addr, _ := startTLSService(t, relay, harness.StartBackend(t, "plain", "sa").Row(), ca.Issue(t, "site.example", "*.site.example"), nil)
		p.SetEnv("EDGEPROXY_DRAIN_SECS", "10")
		p.Stop(t)
		p.Start(t)
		harness.Eventually(t, harness.WaitTimeout, func() error { _, err := harness.ReadGreeting(addr, ca.ClientConfig("site.example"), nil); return err })
		open := connectGreeted(t, addr, ca.ClientConfig("site.example"))
		silent := harness.ClientsOf(addr).Connect(t, nil)                                        // has not sent its ClientHello
		began := harness.ClientsOf(addr).Connect(t, []byte{22, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3}) // has sent the start of it
		stuck := writeOnlyConn{harness.ClientsOf(addr).Connect(t, nil)}                          // has not finished its handshake
		if err := tls.Client(stuck, ca.ClientConfig("site.example")).Handshake(); err == nil {
			t.Fatal("a handshake that nobody answers was done")
		}
		p.Signal(t, syscall.SIGTERM)
		p.ExpectLog(t, "draining")
		if err := open.Echo("still there?"); err != nil {
			t.Errorf("while it drains: %v", err)
		}
		asked := time.Now()
		if code := p.Wait(t, harness.WaitTimeout); code != 0 {
			t.Errorf("ended with %d", code)
		}
		expectWithin(t, 20*time.Second, asked, "a drain of 10 s")
		for _, c := range []net.Conn{silent, began, stuck.Conn} {
			_ = c.SetReadDeadline(time.Now().Add(harness.WaitTimeout))
			if _, err := io.Copy(io.Discard, c); err != nil && !isRefusal(err) {
				t.Errorf("a client still waits: %v", err)
			}
		}
	})
}

// writeOnlyConn is a connection whose answers are not read, so a handshake cannot finish.
type writeOnlyConn struct{ net.Conn }

func (writeOnlyConn) Read([]byte) (int, error) { return 0, errors.New("nobody listens") }

// TestNamesChangeUnderLoad: services are added to a port and removed from it,
// and the clients of the others are served all the while.
func TestNamesChangeUnderLoad(t *testing.T) {
	needs.Declare(t, needs.Time)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		ca := harness.NewCA(t)
		p, addr := startSNIServices(t, ca, nil, relay)
		kept := connectGreeted(t, addr, ca.ClientConfig("n9.example"))
		var all sync.WaitGroup
		var over atomic.Bool
		var visits atomic.Int64
		for _, name := range []string{"n1.example", "one.wild.example"} {
			all.Go(func() {
				for !over.Load() || visits.Load() < 20 {
					if got, err := harness.ReadGreeting(addr, ca.ClientConfig(name), nil); err != nil || !strings.HasSuffix(got, name) {
						t.Errorf("%s after %d: %q, %v", name, visits.Load(), got, err)
						return
					}
					visits.Add(1)
					<-time.After(10 * time.Millisecond)
				}
			})
		}
		for i := range harness.Rounds(5, 50) {
			p.SQL(t, fmt.Sprintf("UPDATE services SET sni = 'moved%d.example' WHERE app = 'app9'", i))
			harness.Eventually(t, harness.WaitTimeout, func() error {
				_, err := harness.ReadGreeting(addr, ca.ClientConfig(""), nil)
				if err == nil {
					return errors.New("a client without a name was served")
				}
				c := ca.ClientConfig(fmt.Sprintf("moved%d.example", i))
				c.InsecureSkipVerify = true // the backend has a certificate for the old name
				_, err = harness.ReadGreeting(addr, c, nil)
				return err
			})
			p.SQL(t, "DELETE FROM services WHERE app = 'wild'")
			p.SQL(t, harness.InsertServiceSQL("wild", map[string]string{"listen": addr, "mode": "tls-passthrough", "sni": "*.wild.example"}))
		}
		over.Store(true)
		all.Wait()
		if err := kept.Echo("still there?"); err != nil {
			t.Errorf("a connection of a service that has another name now: %v", err)
		}
	})
}

// TestCertificateFiles: without the certificate directory the POP does not
// start, and names the setting. Status and metrics report problems with a file,
// and a name without a certificate is a fault.
func TestCertificateFiles(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t, "EDGEPROXY_CERT_DIR=/no/such/directory")
	p.CheckStartFails(t, 1, "EDGEPROXY_CERT_DIR", "/no/such/directory")

	ca := harness.NewCA(t)
	cert := ca.Issue(t, "site.example")
	p, addr, base := startTLSService(t, harness.NoAffinity, harness.StartBackend(t, "plain", "sa").Row(), cert, map[string]string{"sni": "site.example,later.example"})
	status := func(want bool, words ...string) {
		t.Helper()
		harness.Eventually(t, harness.WaitTimeout, func() error {
			_, out, errs := p.Run(t, "status", "--api", p.API)
			if (len(harness.LinesWith(out, words...)) > 0) != want {
				return fmt.Errorf("status with %q: want %v\n%s%s", words, want, out, errs)
			}
			return nil
		})
	}
	status(true, "fault", "later.example", "no certificate")
	if n := p.Metric(t, "edgeproxy_listener_fault", `app="site"`); n != 1 {
		t.Errorf("the metric says %v", n)
	}
	if n := p.Metric(t, "edgeproxy_certificate_not_after_timestamp_seconds", `file="site.crt"`); int64(n) != ca.Cert.NotAfter.Unix() {
		t.Errorf("it ends at %v", int64(n))
	}
	harness.Overwrite(t, base+".key", ca.Issue(t, "site.example").Key)
	if err := os.Chmod(base+".key", 0o600); err != nil {
		t.Fatal(err)
	}
	status(true, "site.crt", "private key does not match")
	if n := p.Metric(t, "edgeproxy_certificate_problems"); n != 1 {
		t.Errorf("%v problems, want 1", n)
	}
	if got, err := harness.ReadGreeting(addr, ca.ClientConfig("site.example"), nil); err != nil {
		t.Errorf("while the files are wrong: %q, %v", got, err)
	}
	cert.Install(t, base)
	status(false, "site.crt", "private key does not match")
	ca.Issue(t, "later.example").Install(t, base+"-later")
	status(false, "fault", "later.example")
	if got, err := harness.ReadGreeting(addr, ca.ClientConfig("later.example"), nil); err != nil {
		t.Errorf("%q, %v", got, err)
	}
	if st, err := harness.GetJSON[api.Status](p, "status"); err != nil || len(st.Faults) > 0 {
		t.Errorf("%v, %v", st.Faults, err)
	}
}

// TestProxyOutOfTLS: version 2 of the PROXY header also has the name and the
// protocol that a TLS client asked for. The client's bytes follow, decrypted or,
// with tls-passthrough, as they came.
func TestProxyOutOfTLS(t *testing.T) {
	needs.Declare(t, needs.Time)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		ca := harness.NewCA(t)
		type heard struct{ client, name, protocol, first string }
		said := make(chan heard, 2) // room for one result of each connection
		backend := harness.StartHandler(t, func(c *net.TCPConn) {
			r := bufio.NewReader(c)
			h, err := proxyproto.Read(r)
			if err != nil {
				return
			}
			first, _ := r.Peek(1)
			one := heard{client: h.SourceAddr.String(), first: string(first)}
			tlvs, _ := h.TLVs()
			for _, v := range tlvs {
				switch v.Type {
				case proxyproto.PP2_TYPE_AUTHORITY:
					one.name = string(v.Value)
				case proxyproto.PP2_TYPE_ALPN:
					one.protocol = string(v.Value)
				}
			}
			said <- one
		})
		p, addr, _ := startTLSService(t, relay, harness.BackendRow("plain", "sa", backend), ca.Issue(t, "site.example", "*.site.example"), map[string]string{"proxy_protocol": "v2", "alpn": "h2"})
		s := connectTLS(t, addr, ca.ClientConfig("www.site.example", "h2"))
		if _, err := io.WriteString(s, "x"); err != nil {
			t.Fatal(err)
		}
		hear := func(want heard) {
			t.Helper()
			select {
			case got := <-said:
				if got != want {
					t.Errorf("the backend was told %q, want %q", got, want)
				}
			case <-time.After(harness.WaitTimeout):
				t.Error("the backend was told nothing")
			}
		}
		hear(heard{s.LocalAddr().String(), "www.site.example", "h2", "x"})

		p.SQL(t, harness.InsertSQL(harness.BackendRow("pass", "sa", backend).WithApp("pass"))+ // before the service, or a client may find the service without a backend
			harness.InsertServiceSQL("pass", map[string]string{"listen": addr, "mode": "tls-passthrough", "sni": "pass.example", "proxy_protocol": "v2"}))
		harness.Eventually(t, harness.WaitTimeout, func() error {
			_, err := harness.ReadGreeting(addr, ca.ClientConfig("pass.example", "h2"), nil) // fails in any case, because the backend does not speak TLS
			if err == nil || strings.Contains(err.Error(), "unrecognized name") {
				return fmt.Errorf("not there yet: %w", err)
			}
			return nil
		})
		select {
		case got := <-said:
			if got.name != "pass.example" || got.first != "\x16" {
				t.Errorf("the backend was told %q", got)
			}
		case <-time.After(harness.WaitTimeout):
			t.Error("the backend was told nothing")
		}
	})
}
