package services

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// bytewiseConn sends each write byte by byte.
type bytewiseConn struct{ net.Conn }

func (d bytewiseConn) Write(b []byte) (int, error) {
	for i := range b {
		if _, err := d.Conn.Write(b[i : i+1]); err != nil {
			return i, err
		}
	}
	return len(b), nil
}

// recordSplitter splits the first write, which is the TLS record of the ClientHello,
// into records of size bytes.
type recordSplitter struct {
	net.Conn
	size int
	done bool
}

func (s *recordSplitter) Write(b []byte) (int, error) {
	if s.done {
		return s.Conn.Write(b)
	}
	s.done = true
	var out []byte
	for part := range slices.Chunk(b[5:], s.size) {
		out = append(out, b[:3]...)
		out = append(out, byte(len(part)>>8), byte(len(part)))
		out = append(out, part...)
	}
	if _, err := s.Conn.Write(out); err != nil {
		return 0, err
	}
	return len(b), nil
}

// manyProtocols returns protocol names that make a ClientHello about size bytes
// longer, and then last.
func manyProtocols(size int, last ...string) []string {
	var all []string
	for n := 0; n < size; n += 201 {
		all = append(all, fmt.Sprintf("%0200d", n))
	}
	return append(all, last...)
}

// startSNIServices starts a POP with 22 services at one address: 20 with a name each, one
// with a wildcard, and one with a name that the wildcard matches, too. Each has
// a backend with its own certificate. wrap wraps the socket of the client that
// waits for the services; it may be nil.
func startSNIServices(t *testing.T, ca *harness.CA, wrap func(net.Conn) net.Conn, env ...string) (p *harness.POP, addr string) {
	t.Helper()
	addr = harness.FreeAddress(t)
	names := map[string]string{"wild": "*.wild.example", "one": "one.wild.example"}
	for i := range 20 {
		names[fmt.Sprintf("app%d", i)] = fmt.Sprintf("n%d.example", i)
	}
	p = harness.NewPOP(t, append([]string{noHeaderTimeout, harness.LongConnectTimeout, harness.NoHealthChecks, harness.NoAffinity}, env...)...)
	var rows []harness.Row
	for _, app := range harness.SortedKeys(names) {
		rows = append(rows, harness.BackendRow(app, "sa", ca.StartTLSBackend(t, app, []string{"h2", "x"}, names[app])).WithApp(app))
	}
	p.Seed(t, rows...)
	p.Start(t)
	var statements strings.Builder
	for _, app := range harness.SortedKeys(names) {
		if app == "app0" { // added by the command line, the others by sqlite3
			p.MustRun(t, "service", "add", app, "--listen", addr, "--mode", "tls-passthrough", "--sni", names[app])
			continue
		}
		statements.WriteString(harness.InsertServiceSQL(app, map[string]string{"listen": addr, "mode": "tls-passthrough", "sni": names[app]}))
	}
	p.SQL(t, "BEGIN;"+statements.String()+"COMMIT;")
	harness.Eventually(t, harness.WaitTimeout, func() error {
		_, err := harness.ReadGreeting(addr, ca.ClientConfig("one.wild.example"), wrap)
		return err
	})
	return p, addr
}

// TestManyAppsBehindOnePort: a client reaches the backend with the certificate
// for the name that it asks for, however the ClientHello is split, and the two
// agree on a protocol. A ClientHello that is too long, or has no known name, is
// refused.
func TestManyAppsBehindOnePort(t *testing.T) {
	needs.Declare(t, needs.Time)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		ca := harness.NewCA(t)
		p, addr := startSNIServices(t, ca, nil, relay)
		want := map[string]string{"one.wild.example": "one", "two.wild.example": "wild"} // the exact name wins
		for i := range 20 {
			want[fmt.Sprintf("n%d.example", i)] = fmt.Sprintf("app%d", i)
		}
		for name, app := range want {
			if got, err := harness.ReadGreeting(addr, ca.ClientConfig(name, "y", "x"), nil); err != nil || got != app+" x "+name {
				t.Errorf("%s: %q, %v; want %s", name, got, err, app)
			}
		}

		cut := map[string]func(net.Conn) net.Conn{
			"in segments of one byte": func(c net.Conn) net.Conn { return bytewiseConn{c} },
			"in records of one byte":  func(c net.Conn) net.Conn { return &recordSplitter{Conn: c, size: 1} },
			"in records of 50 bytes":  func(c net.Conn) net.Conn { return &recordSplitter{Conn: c, size: 50} },
			"in both":                 func(c net.Conn) net.Conn { return &recordSplitter{Conn: bytewiseConn{c}, size: 2} },
		}
		for how, wrap := range cut {
			if got, err := harness.ReadGreeting(addr, ca.ClientConfig("n7.example", "h2"), wrap); err != nil || got != "app7 h2 n7.example" {
				t.Errorf("%s: %q, %v", how, got, err)
			}
		}
		if got, err := harness.ReadGreeting(addr, ca.ClientConfig("n3.example", manyProtocols(10<<10, "h2")...), nil); err != nil || got != "app3 h2 n3.example" {
			t.Errorf("a hello of 10 KiB: %q, %v", got, err)
		}
		for _, n := range []int{20 << 10, 60 << 10} {
			got, err := harness.ReadGreeting(addr, ca.ClientConfig("n3.example", manyProtocols(n)...), nil)
			if err == nil || !isRefusal(err) {
				t.Errorf("a hello of %d bytes: %q, %v; want it refused", n, got, err)
			}
		}
		before := p.Metric(t, "edgeproxy_connections_ended_total", `end="unknown_name"`) // of clients that connected before the rows were in use
		for _, name := range []string{"", "nobody.example", "wild.example", "a.two.wild.example", "n1.example.evil"} {
			_, err := harness.ReadGreeting(addr, ca.ClientConfig(name), nil)
			if err == nil || !strings.Contains(err.Error(), "unrecognized name") {
				t.Errorf("%q: %v, want it to be told that the name is unknown", name, err)
			}
		}
		p.WaitForEnded(t, "unknown_name", before+5)
		p.WaitForEnded(t, "bad_client_hello", 2)
	})
}

// isRefusal reports whether an error is anything but a timeout: an alert, a reset
// or an end of the stream.
func isRefusal(err error) bool {
	var timeout net.Error
	return !(errors.As(err, &timeout) && timeout.Timeout())
}

// TestOpenSSL: the client of OpenSSL, too, reaches the backend for the name
// that it asks for.
func TestOpenSSL(t *testing.T) {
	needs.Declare(t, needs.Debian("openssl"))
	ca := harness.NewCA(t)
	p, addr := startSNIServices(t, ca, nil)
	harness.Overwrite(t, p.Dir+"/ca.pem", ca.PEM)
	for _, tt := range []struct{ args, want string }{
		{"-servername n5.example -alpn h2 -tls1_3", "app5 h2 n5.example"},
		{"-servername N6.EXAMPLE -alpn x -tls1_2", "app6 x N6.EXAMPLE"},
		{"-servername two.wild.example", "wild  two.wild.example"},
		{"-noservername", ""},
	} {
		cmd := exec.Command("openssl", append([]string{"s_client", "-connect", addr, "-quiet", "-CAfile", p.Dir + "/ca.pem", "-verify_return_error"}, strings.Fields(tt.args)...)...)
		in, err := cmd.StdinPipe() // stays open, or openssl would end
		if err != nil {
			t.Fatal(err)
		}
		out, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		var errs bytes.Buffer
		cmd.Stderr = &errs
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		timer := time.AfterFunc(harness.WaitTimeout, func() { _ = cmd.Process.Kill() })
		got := make([]byte, len(tt.want))
		_, err = io.ReadFull(out, got)
		if tt.want == "" {
			_, _ = io.Copy(io.Discard, out) // openssl ends by itself
		}
		_ = cmd.Process.Kill()
		in.Close()
		_ = cmd.Wait()
		timer.Stop()
		if string(got) != tt.want || err != nil {
			t.Errorf("%s: %q, %v; want %q\n%s", tt.args, got, err, tt.want, errs.String())
		}
		if tt.want == "" && !strings.Contains(errs.String(), "unrecognized name") {
			t.Errorf("%s: it says %q", tt.args, errs.String())
		}
	}
}

// TestSlowHello: a client that sends its ClientHello too slowly is disconnected
// after the header timeout. Meanwhile other clients are served.
func TestSlowHello(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Time)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		ca := harness.NewCA(t)
		p, addr := startSNIServices(t, ca, nil, relay, "EDGEPROXY_HEADER_TIMEOUT_MS=8000")
		record := []byte{22, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3}
		var slow []*net.TCPConn
		began := time.Now()
		for range 20 {
			slow = append(slow, harness.ClientsOf(addr).Connect(t, record))
		}
		trickle := time.NewTicker(200 * time.Millisecond)
		defer trickle.Stop()
		for open := len(slow); open > 0; {
			if time.Since(began) > harness.WaitTimeout {
				t.Fatalf("%d are still open", open)
			}
			<-trickle.C
			open = 0
			for _, c := range slow {
				if _, err := c.Write([]byte{0}); err == nil {
					open++
				}
			}
			if got, err := harness.ReadGreeting(addr, ca.ClientConfig("n1.example"), nil); err != nil || got != "app1  n1.example" {
				t.Fatalf("meanwhile %q, %v", got, err)
			}
		}
		if took := time.Since(began); took < 7*time.Second {
			t.Errorf("disconnected after %s, want 8s", took)
		}
		expectWithin(t, 15*time.Second, began, "a header timeout of 8 s")
		p.WaitForEnded(t, "bad_client_hello", 20)
	})
}

// prefixConn is a connection whose first write also sends the bytes in first,
// before the data.
type prefixConn struct {
	net.Conn
	prefix []byte
}

func (p *prefixConn) Write(b []byte) (int, error) {
	n := len(p.prefix)
	wrote, err := p.Conn.Write(append(p.prefix, b...))
	p.prefix = nil
	return wrote - n, err
}

// TestHelloBehindHeader: a ClientHello after a load balancer's PROXY header is
// read like any other, and the client's address is the one in the header.
func TestHelloBehindHeader(t *testing.T) {
	needs.Declare(t, needs.Time)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		ca := harness.NewCA(t)
		behind := func(version byte, from string) func(net.Conn) net.Conn {
			return func(c net.Conn) net.Conn { return &prefixConn{c, harness.ProxyHeader(version, from)} }
		}
		p, addr := startSNIServices(t, ca, behind(2, "203.0.113.9"), append(slices.Clone(harness.TrustProxyHeaders), relay, "EDGEPROXY_ACCESS_LOG=true")...)
		for i, version := range []byte{1, 2} {
			name, from := fmt.Sprintf("n%d.example", i), fmt.Sprintf("203.0.113.%d", i)
			for how, wrap := range map[string]func(net.Conn) net.Conn{
				"at once":      behind(version, from),
				"byte by byte": func(c net.Conn) net.Conn { return &prefixConn{bytewiseConn{c}, harness.ProxyHeader(version, from)} },
				"in records": func(c net.Conn) net.Conn {
					return &recordSplitter{Conn: &prefixConn{bytewiseConn{c}, harness.ProxyHeader(version, from)}, size: 3}
				},
			} {
				if got, err := harness.ReadGreeting(addr, ca.ClientConfig(name, "h2"), wrap); err != nil || got != fmt.Sprintf("app%d h2 %s", i, name) {
					t.Errorf("version %d, %s: %q, %v", version, how, got, err)
				}
			}
			p.ExpectLog(t, `"sni":"`+name+`"`, `"client":"`+from+`:40000"`)
		}
		if _, err := harness.ReadGreeting(addr, ca.ClientConfig("n1.example"), nil); err == nil {
			t.Error("a hello without the header was served")
		}
		if _, err := harness.ReadGreeting(addr, ca.ClientConfig("n1.example", manyProtocols(14<<10)...), behind(2, "203.0.113.9")); err == nil {
			t.Error("a hello that has no room behind the header was served")
		}
	})
}

// TestPostgreSQLRequests: the POP declines GSSAPI and accepts TLS, however the requests are split. A
// request for TLS with the name of a website does not eject its backend.
func TestPostgreSQLRequests(t *testing.T) {
	needs.Declare(t, needs.Time)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		ca, addr := harness.NewCA(t), harness.FreeAddress(t)
		p := harness.StartPOP(t, []harness.Row{harness.BackendRow("www", "sa", ca.StartTLSBackend(t, "www", nil, "www.example")).WithApp("www")}, relay, harness.NoHealthChecks)
		p.MustRun(t, "service", "add", "www", "--listen", addr, "--mode", "tls-passthrough", "--sni", "www.example")
		askFirst := func(c net.Conn) net.Conn {
			_ = c.SetDeadline(time.Now().Add(harness.WaitTimeout))
			for _, step := range [][2]string{{"\x00\x00\x00\x08\x04\xd2\x16\x30", "N"}, {"\x00\x00\x00\x08\x04\xd2\x16\x2f", "S"}} {
				_, _ = io.WriteString(bytewiseConn{c}, step[0])
				answer := make([]byte, 1)
				if _, err := c.Read(answer); string(answer) != step[1] {
					t.Fatalf("got %q, %v, want %s", answer, err, step[1])
				}
			}
			return c
		}
		for range 10 {
			if _, err := harness.ReadGreeting(addr, ca.ClientConfig("www.example"), askFirst); err == nil || os.IsTimeout(err) {
				t.Fatalf("a PostgreSQL client at a website: %v, want it closed", err)
			}
		}
		if state := p.Backends(t)["www"].State; state != "up" {
			t.Errorf("the website's backend is %s", state)
		}
	})
}
