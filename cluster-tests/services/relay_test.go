package services

import (
	"bufio"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// startRelayed starts a POP with one backend, and returns the two ends of a connection through it.
func startRelayed(t testing.TB, env ...string) (p *harness.POP, client, server *net.TCPConn) {
	t.Helper()
	accepted, over := make(chan *net.TCPConn), make(chan struct{})
	addr := harness.StartHandler(t, func(c *net.TCPConn) {
		select {
		case accepted <- c:
			<-over
		case <-over:
		}
	})
	t.Cleanup(func() { close(over) }) // runs before the cleanup of StartHandler, which waits for the handler
	// Unchecked, because a health check would be the first connection.
	p = harness.StartPOP(t, []harness.Row{harness.BackendRow("a", "sa", addr)}, append([]string{harness.NoHealthChecks, harness.LongConnectTimeout}, env...)...)
	client = p.Connect(t, nil)
	select {
	case server = <-accepted:
	case <-time.After(harness.WaitTimeout):
		t.Fatal("no connection at the backend")
	}
	if err := server.SetDeadline(time.Now().Add(harness.WaitTimeout)); err != nil {
		t.Fatal(err)
	}
	return p, client, server
}

// TestHalfClosedLingers: if linger_timeout_secs is set, a half-closed connection without traffic
// ends sooner than an idle one. It ends by a reset, so that no side takes it for the end of an answer.
func TestHalfClosedLingers(t *testing.T) {
	needs.Declare(t, needs.Time)
	p, client, server := startRelayed(t, "EDGEPROXY_LINGER_TIMEOUT_SECS=0.3")
	if err := client.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if text, err := harness.ReadAll(server); err != nil || text != "" {
		t.Errorf("got %q, %v, want the end", text, err)
	}
	if _, err := harness.ReadAll(client); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("%v, want a reset", err)
	}
	p.ExpectLog(t, `"end":"linger_timeout"`)
}

// TestReset: the POP passes a reset on, and logs which side sent it.
func TestReset(t *testing.T) {
	needs.Declare(t, needs.Time)
	for _, end := range []string{"client_reset", "backend_reset"} {
		p, from, to := startRelayed(t)
		_, _ = io.WriteString(from, "x") // its arrival shows that the relay runs
		if _, err := to.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		if end == "backend_reset" {
			from, to = to, from
		}
		harness.ResetConn(from)
		if _, err := harness.ReadAll(to); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("%s: the other side read %v, want a reset", end, err)
		}
		p.ExpectLog(t, `"end":"`+end+`"`)
		p.WaitForNoConnections(t)
	}
}

// TestLargeTransfers: 100 MiB in each direction at the same time arrive unchanged.
func TestLargeTransfers(t *testing.T) {
	needs.Declare(t, needs.Time)
	const size = 100 << 20
	p, client, server := startRelayed(t)
	var all sync.WaitGroup
	transfer := func(seed uint64, from, to *net.TCPConn) {
		sent, arrived := sha256.New(), sha256.New()
		all.Go(func() {
			if err := sendRandomBytes(from, sent, seed, size); err != nil {
				t.Errorf("send: %v", err)
			}
		})
		all.Go(func() {
			n, err := io.Copy(arrived, to)
			if err != nil || n != size {
				t.Errorf("%d bytes arrived, %v, want %d", n, err, size)
			}
		})
		t.Cleanup(func() {
			if a, b := sent.Sum(nil), arrived.Sum(nil); string(a) != string(b) {
				t.Errorf("sent %x, arrived %x", a, b)
			}
		})
	}
	for _, c := range []*net.TCPConn{client, server} {
		if err := c.SetDeadline(time.Now().Add(3 * harness.WaitTimeout)); err != nil {
			t.Fatal(err)
		}
	}
	transfer(1, client, server)
	transfer(2, server, client)
	all.Wait()
	p.ExpectLog(t, `"end":"closed"`, fmt.Sprintf(`"bytes_in":%d,"bytes_out":%d,`, size, size))
	p.WaitForNoConnections(t)
	for _, direction := range []string{"in", "out"} {
		if n := p.Metric(t, "edgeproxy_backend_bytes_total", `direction="`+direction+`"`); n != size {
			t.Errorf("the metric counts %g bytes %s, want %d", n, direction, size)
		}
	}
}

func sendRandomBytes(to *net.TCPConn, sum hash.Hash, seed uint64, size int64) error {
	source := rand.NewChaCha8([32]byte{byte(seed)})
	w := bufio.NewWriterSize(io.MultiWriter(to, sum), 64<<10)
	if _, err := io.CopyN(w, source, size); err != nil {
		return err
	}
	if err := w.Flush(); err != nil {
		return err
	}
	return to.CloseWrite()
}
