package proxy

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"golang.org/x/sys/unix"
)

// backend is a listener for backend connections, which handle or the case serves.
type backend struct {
	addr   netip.AddrPort
	ln     *net.TCPListener
	queue  chan *net.TCPConn
	handle func(*net.TCPConn)

	mu      sync.Mutex
	conns   []*net.TCPConn
	handled int // connections for which handle has returned
	work    sync.WaitGroup
}

// newBackend runs handle for each connection in a goroutine of its own. If handle is
// nil, the case gets the connections from next.
func newBackend(t testing.TB, handle func(*net.TCPConn)) *backend {
	t.Helper()
	ln, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.ParseIP(testkit.NewHost())})
	if err != nil {
		t.Fatal(err)
	}
	// The queue is as long as the kernel's, so that accepting never waits for the case.
	b := &backend{addr: ln.Addr().(*net.TCPAddr).AddrPort(), ln: ln, queue: make(chan *net.TCPConn, 4096), handle: handle}
	b.work.Go(b.accept)
	t.Cleanup(b.close)
	return b
}

func (b *backend) accept() {
	for {
		c, err := b.ln.AcceptTCP()
		if err != nil {
			return
		}
		b.mu.Lock()
		b.conns = append(b.conns, c)
		b.mu.Unlock()
		_ = c.SetDeadline(time.Now().Add(patience))
		if b.handle == nil {
			b.queue <- c
			continue
		}
		b.work.Go(func() {
			b.handle(c)
			c.Close()
			b.mu.Lock()
			b.handled++
			b.mu.Unlock()
		})
	}
}

// waitHandled waits until all accepted connections have been handled.
func (b *backend) waitHandled(t testing.TB) {
	t.Helper()
	eventually(t, "the backend has handled its connections", func() bool {
		b.mu.Lock()
		defer b.mu.Unlock()
		return b.handled == len(b.conns)
	})
}

func (b *backend) accepted() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.conns)
}

func (b *backend) close() {
	b.ln.Close()
	b.mu.Lock()
	for _, c := range b.conns {
		c.Close()
	}
	b.mu.Unlock()
	b.work.Wait()
}

// next returns the next connection that the relay has opened.
func (b *backend) next(t testing.TB) *net.TCPConn {
	t.Helper()
	select {
	case c := <-b.queue:
		return c
	case <-time.After(patience):
		t.Fatalf("no connection has reached the backend in %v", patience)
		return nil
	}
}

// targets returns a table with only this backend.
func (b *backend) targets() []target { return []target{{id: "b", addr: b.addr}} }

func echo(c *net.TCPConn) { _, _ = io.Copy(c, c) }

// refusing returns an address at which nothing listens: the kernel chooses the ports of all tests.
func refusing() netip.AddrPort { return netip.MustParseAddrPort("127.77.0.1:9") }

// silent returns an address whose kernel drops every SYN: a listener with a full queue
// of the minimum length.
func silent(t testing.TB) netip.AddrPort {
	t.Helper()
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	unix.CloseOnExec(fd)
	t.Cleanup(func() { unix.Close(fd) })
	if err := unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		t.Fatal(err)
	}
	if err := unix.Listen(fd, 0); err != nil {
		t.Fatal(err)
	}
	sa, err := unix.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	in4 := sa.(*unix.SockaddrInet4)
	addr := netip.AddrPortFrom(netip.AddrFrom4(in4.Addr), uint16(in4.Port))
	for range 10 {
		c, err := net.DialTimeout("tcp", addr.String(), 250*time.Millisecond)
		if err != nil {
			return addr // the queue is full
		}
		t.Cleanup(func() { c.Close() })
	}
	t.Fatal("a listener with a queue of 0 took 10 connections")
	return addr
}

// dial connects to the relay. Reads and writes fail after patience.
func dial(t testing.TB, addr netip.AddrPort) *net.TCPConn {
	t.Helper()
	c, err := net.DialTCP("tcp", nil, net.TCPAddrFromAddrPort(addr))
	if err != nil {
		t.Fatal(err)
	}
	_ = c.SetDeadline(time.Now().Add(patience))
	t.Cleanup(func() { c.Close() })
	return c
}

// pair returns a client's connection through the relay and the backend's end of it.
func pair(t testing.TB, r *relay, b *backend) (client, server *net.TCPConn) {
	t.Helper()
	return dial(t, r.addr), b.next(t)
}

func send(t testing.TB, c *net.TCPConn, data string) {
	t.Helper()
	if _, err := c.Write([]byte(data)); err != nil {
		t.Fatalf("write: %v", err)
	}
}

func closeWrite(t testing.TB, c *net.TCPConn) {
	t.Helper()
	if err := c.CloseWrite(); err != nil {
		t.Fatalf("half-close: %v", err)
	}
}

// expect reads exactly want.
func expect(t testing.TB, c *net.TCPConn, want string) {
	t.Helper()
	got := make([]byte, len(want))
	if n, err := io.ReadFull(c, got); err != nil || string(got) != want {
		t.Fatalf("read %q, %v; want %q", got[:n], err, want)
	}
}

// expectEOF expects a FIN without further data.
func expectEOF(t testing.TB, c *net.TCPConn) {
	t.Helper()
	var b [1]byte
	if n, err := c.Read(b[:]); n != 0 || err != io.EOF {
		t.Fatalf("read %d bytes, %v; want EOF", n, err)
	}
}

// expectReset reads the remaining data and expects a reset after it.
func expectReset(t testing.TB, c *net.TCPConn) {
	t.Helper()
	if n, err := io.Copy(io.Discard, c); !errors.Is(err, syscall.ECONNRESET) {
		t.Fatalf("read %d bytes, then %v; want a reset", n, err)
	}
}

// expectClosed expects the connection to be closed without further data, by FIN or reset.
func expectClosed(t testing.TB, c *net.TCPConn) {
	t.Helper()
	var b [1]byte
	if n, err := c.Read(b[:]); n != 0 || err != io.EOF && !errors.Is(err, syscall.ECONNRESET) {
		t.Fatalf("read %d bytes, %v; want the connection closed", n, err)
	}
}

// reset closes the connection with a reset.
func reset(t testing.TB, c *net.TCPConn) {
	t.Helper()
	if err := c.SetLinger(0); err != nil {
		t.Fatal(err)
	}
	c.Close()
}

// roundTrip checks that a connection to an echo backend works.
func roundTrip(t testing.TB, c *net.TCPConn) {
	t.Helper()
	send(t, c, "ping")
	expect(t, c, "ping")
}

// fill writes until no more is accepted for 100 ms. It returns the number of bytes written.
func fill(c *net.TCPConn, s *stream) (written int64, err error) {
	chunk := make([]byte, 64<<10)
	for {
		s.read(chunk)
		_ = c.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
		n, err := c.Write(chunk)
		written += int64(n)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			_ = c.SetWriteDeadline(time.Now().Add(patience))
			return written, nil
		}
		if err != nil {
			return written, err
		}
		if written > 256<<20 {
			return written, errors.New("the relay accepts data without limit although no side reads")
		}
	}
}

func mustFill(t testing.TB, c *net.TCPConn, s *stream) int64 {
	t.Helper()
	n, err := fill(c, s)
	if err != nil {
		t.Fatalf("write without a reader: %d bytes, %v", n, err)
	}
	return n
}

// stream is an endless sequence of bytes that differs for each id. Lost, repeated,
// reordered or foreign bytes do not match it.
type stream struct {
	block []byte
	at    int
}

// newStream returns the stream of an id. The length of its block has no common factor
// with any buffer's, so that a misplaced buffer never matches.
func newStream(id uint64) *stream {
	const size = 65537
	block := make([]byte, 0, size+7)
	for x := id; len(block) < size; {
		x += 0x9e3779b97f4a7c15
		z := (x ^ x>>30) * 0xbf58476d1ce4e5b9
		z = (z ^ z>>27) * 0x94d049bb133111eb
		block = binary.LittleEndian.AppendUint64(block, z)
	}
	return &stream{block: block[:size]}
}

// read fills b with the next bytes.
func (s *stream) read(b []byte) {
	for len(b) > 0 {
		n := copy(b, s.block[s.at:])
		b = b[n:]
		s.at = (s.at + n) % len(s.block)
	}
}

// matches reports whether b is what comes next.
func (s *stream) matches(b []byte) bool {
	for len(b) > 0 {
		n := min(len(b), len(s.block)-s.at)
		if !bytes.Equal(b[:n], s.block[s.at:s.at+n]) {
			return false
		}
		b = b[n:]
		s.at = (s.at + n) % len(s.block)
	}
	return true
}
