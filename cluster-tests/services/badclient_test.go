package services

import (
	"errors"
	"io"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestGarbageHeaders: if a PROXY header is required, a connection without a
// valid one is closed at once and logged. Other clients are served.
func TestGarbageHeaders(t *testing.T) {
	needs.Declare(t, needs.Time)
	const signature = "\r\n\r\n\x00\r\nQUIT\n"
	a := harness.StartBackend(t, "a", "sa")
	// Health checks would count as connections.
	p := harness.StartPOP(t, []harness.Row{a.Row()}, append(harness.TrustProxyHeaders, harness.NoHealthChecks, noHeaderTimeout)...)
	headers := map[string]string{
		"no header":               "GET / HTTP/1.1\r\nHost: x\r\n\r\n",
		"TLS":                     "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
		"zeros":                   strings.Repeat("\x00", 64),
		"v1 nonsense":             "PROXY nonsense\r\n",
		"v1 bad address":          "PROXY TCP4 300.1.1.1 1.1.1.1 1 2\r\n",
		"v1 family mismatch":      "PROXY TCP6 1.2.3.4 5.6.7.8 1 2\r\n",
		"v1 bad port":             "PROXY TCP4 1.2.3.4 5.6.7.8 99999 2\r\n",
		"v1 too few":              "PROXY TCP4 1.2.3.4\r\n",
		"v1 lower case":           "proxy TCP4 1.2.3.4 5.6.7.8 1 2\r\n",
		"v1 endless":              "PROXY TCP4 " + strings.Repeat("1", 1<<20),
		"v2 bad version":          signature + "\x11\x11\x00\x0c" + strings.Repeat("a", 12),
		"v2 bad command":          signature + "\x2f\x11\x00\x0c" + strings.Repeat("a", 12),
		"v2 short addresses":      signature + "\x21\x11\x00\x04" + strings.Repeat("a", 4),
		"v2 64 KB":                signature + "\x21\x11\xff\xff" + strings.Repeat("a", 65535),
		"v2 family 9":             signature + "\x21\x91\x00\x0c" + strings.Repeat("a", 12),
		"v2 broken signature":     "\r\n\r\n\x00\r\nQUIX\n" + "\x21\x11\x00\x0c" + strings.Repeat("a", 12),
		"v1 with NUL":             "PROXY TCP4 1.2.3.4\x00 5.6.7.8 1 2\r\n",
		"v1 ends without CR":      "PROXY TCP4 1.2.3.4 5.6.7.8 1 2\n",
		"v1 twice v2 in disguise": "PROXY \r\n" + signature,
	}
	for _, name := range harness.SortedKeys(headers) { // sorted, because the log leaves out later errors, and only the first ones name the setting
		h := headers[name]
		// The write fails if the POP has closed the connection already, which is right, too.
		c, err := p.Dial([]byte(h))
		if err != nil {
			if !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, syscall.EPIPE) {
				t.Errorf("%s: %v", name, err)
			}
			continue
		}
		if err := harness.CheckClosed(c, harness.ConvergeTimeout); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		c.Close()
	}
	if n := a.Accepted(); n != 0 {
		t.Errorf("the backend saw %d connections", n)
	}
	p.WaitForEnded(t, "bad_proxy_header", float64(len(headers)))
	p.ExpectLog(t, "PROXY header rejected", "EDGEPROXY_TRUSTED_PROXIES")
	if got := p.BackendFor(t, "200.160.2.3"); got != "a" {
		t.Errorf("after all that a client went to %q", got)
	}
}

// TestSilentClients: a client that must send a PROXY header or a ClientHello is
// disconnected after 3 s or 10 s if it sends nothing, only a part, or a byte now and then.
func TestSilentClients(t *testing.T) {
	needs.Declare(t, needs.Quiet)
	const defaultTimeout = "EDGEPROXY_HEADER_TIMEOUT_MS="
	p := harness.StartPOP(t, harness.StartBackends(t, "sa"), append(harness.TrustProxyHeaders, defaultTimeout)...)
	_, tlsAddr := startSNIServices(t, harness.NewCA(t), nil, defaultTimeout)
	var all sync.WaitGroup
	for name, client := range map[string]struct{ addr, first string }{
		"nothing":               {p.Listen, ""},
		"one byte":              {p.Listen, "P"},
		"half of v1":            {p.Listen, "PROXY TCP4 1.2"},
		"half of v2":            {p.Listen, "\r\n\r\n\x00\r\nQUIT\n\x21\x11\x00\x0c\x01\x02"},
		"half of a ClientHello": {tlsAddr, "\x16\x03\x01\x02\x00\x01"},
	} {
		all.Go(func() {
			began := time.Now()
			c, err := harness.ClientsOf(client.addr).Dial([]byte(client.first))
			if err != nil {
				t.Errorf("%s: %v", name, err)
				return
			}
			defer c.Close()
			if client.addr == tlsAddr {
				_ = c.SetReadDeadline(began.Add(15 * time.Second))
				if _, err := io.CopyN(io.Discard, c, 7); err != nil {
					t.Errorf("%s: no TLS alert: %v", name, err)
				}
				if took := time.Since(began); took < 9500*time.Millisecond {
					t.Errorf("%s: closed after %s, want 10 s", name, took)
				}
			}
			if err := harness.CheckClosed(c, 8*time.Second); err != nil {
				t.Errorf("%s: %v", name, err)
			}
			if took := time.Since(began); took < 2500*time.Millisecond {
				t.Errorf("%s: closed after %s, want 3 s", name, took)
			}
		})
	}
	all.Go(func() { // sends more and more, but never a whole header
		c, err := p.Dial([]byte("PROXY TCP4 "))
		if err != nil {
			t.Error(err)
			return
		}
		defer c.Close()
		began := time.Now()
		for err == nil && time.Since(began) < 8*time.Second { // a little later the header would be too long
			_, err = c.Write([]byte("1"))
			<-time.After(100 * time.Millisecond)
		}
		if err == nil {
			t.Error("a trickle of a header keeps a connection")
		}
	})
	// Meanwhile other clients are served.
	for range 20 {
		if got := p.BackendFor(t, "200.160.2.3"); got != "sa-1" {
			t.Errorf("a client went to %q", got)
		}
	}
	all.Wait()
	p.WaitForNoConnections(t)
}
