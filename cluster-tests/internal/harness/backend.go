package harness

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/mockbackend"
	"github.com/edgeproxy/edgeproxy/internal/testkit"
)

// Row is a row of the table backends, its fields in the order of the columns.
type Row struct {
	ID, App, Region string
	Addr            netip.AddrPort
	Healthy, Weight int
	Soft, Hard      int
}

// BackendRow returns a healthy row with weight 1, a soft limit of 100 and no hard limit.
func BackendRow(id, region string, addr netip.AddrPort) Row {
	return Row{ID: id, App: "myapp", Region: region, Addr: addr, Healthy: 1, Weight: 1, Soft: 100}
}

func (r Row) SQLValues() string {
	return fmt.Sprintf("('%s','%s','%s','%s',%d,%d,%d,%d,%d,0)",
		r.ID, r.App, r.Region, r.Addr.Addr(), r.Addr.Port(), r.Healthy, r.Weight, r.Soft, r.Hard)
}

// InsertSQL returns the SQL statement that inserts rows. It gives values by
// position, which must keep working.
func InsertSQL(rows ...Row) string {
	all := make([]string, len(rows))
	for i, r := range rows {
		all[i] = r.SQLValues()
	}
	return "INSERT INTO backends VALUES " + strings.Join(all, ",") + ";"
}

// makeDB makes a routing database as an operator does, before any edgeproxy has seen it.
func makeDB(t testing.TB, path string, rows ...Row) {
	t.Helper()
	text := RepoFile(t, "sql/create_routing_db.sql")
	if len(rows) > 0 {
		text += InsertSQL(rows...)
	}
	RunScript(t, path, text)
}

// Seed makes the POP's database.
func (p *POP) Seed(t testing.TB, rows ...Row) {
	t.Helper()
	makeDB(t, p.DB, rows...)
}

// Backend is a TCP server that greets clients with its id and region, and echoes lines.
type Backend struct {
	*mockbackend.TCP
	Addr netip.AddrPort
}

// StartBackend runs a backend until the test ends.
func StartBackend(t testing.TB, id, region string) *Backend {
	t.Helper()
	return ServeBackend(t, id, region, Listen(t))
}

// ServeBackend is StartBackend on a listener that the test has opened.
func ServeBackend(t testing.TB, id, region string, ln net.Listener) *Backend {
	t.Helper()
	b, err := mockbackend.NewTCP(mockbackend.Config{ID: id, Region: region})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1) // one result, fetched at the end
	go func() { done <- b.Serve(ctx, ln) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("backend %s: %v", id, err)
		}
	})
	return &Backend{b, AddrOf(ln)}
}

func (b *Backend) Row() Row { return BackendRow(b.ID(), b.Region(), b.Addr) }

// StartBackendOn is StartBackend on an IP address that other machines reach. It
// returns the backend's address.
func StartBackendOn(t testing.TB, id, region, host string) netip.AddrPort {
	t.Helper()
	return ServeBackend(t, id, region, ListenAt(t, host)).Addr
}

// StartBackends runs a backend in each region and returns the rows. Their ids are like sa-1.
func StartBackends(t testing.TB, regions ...string) []Row {
	t.Helper()
	var rows []Row
	for _, r := range regions {
		rows = append(rows, StartBackend(t, r+"-1", r).Row())
	}
	return rows
}

// Listen listens on an address that no other test uses on Linux. The port stays free while the
// listener is closed, and POPs that go on checking it disturb no other test.
func Listen(t testing.TB) *net.TCPListener {
	t.Helper()
	return ListenAt(t, testkit.NewHost())
}

func ListenAt(t testing.TB, host string) *net.TCPListener {
	t.Helper()
	ln, err := net.Listen("tcp", host+":0")
	if err != nil {
		t.Fatal(err)
	}
	return ln.(*net.TCPListener)
}

func AddrOf(ln net.Listener) netip.AddrPort { return ln.Addr().(*net.TCPAddr).AddrPort() }

// StartHandler runs a backend that calls do for each connection, and closes the
// connection when do returns. At the end of the test, reads and writes of do
// fail.
func StartHandler(t testing.TB, do func(*net.TCPConn)) netip.AddrPort {
	t.Helper()
	ln := Listen(t)
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	all.Go(func() {
		for {
			c, err := ln.AcceptTCP()
			if err != nil {
				return
			}
			all.Go(func() {
				stop := context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Unix(1, 0)) })
				defer stop()
				defer c.Close()
				do(c)
			})
		}
	})
	t.Cleanup(func() {
		cancel()
		ln.Close()
		all.Wait()
	})
	return AddrOf(ln)
}

// RefusingAddr returns an address that refuses connections until the test ends: a
// socket holds the port and does not listen.
func RefusingAddr(t testing.TB) netip.AddrPort {
	t.Helper()
	fd := BoundSocket(t)
	return SocketAddr(t, fd)
}

// BlackholeAddr returns an address at which connects get no answer: the queue of a
// listener that never accepts is full.
func BlackholeAddr(t testing.TB) netip.AddrPort {
	t.Helper()
	fd := BoundSocket(t)
	if err := syscall.Listen(fd, 0); err != nil {
		t.Fatal(err)
	}
	addr := SocketAddr(t, fd)
	// The first connect always has room. On a busy machine a short timeout can end it before it begins.
	first, err := net.DialTimeout("tcp", addr.String(), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { first.Close() })
	for range 16 {
		c, err := net.DialTimeout("tcp", addr.String(), 200*time.Millisecond)
		if err != nil {
			return addr
		}
		t.Cleanup(func() { c.Close() })
	}
	t.Fatal("the queue of a listener has no end")
	return addr
}

func BoundSocket(t testing.TB) int {
	t.Helper()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	syscall.CloseOnExec(fd)
	t.Cleanup(func() { syscall.Close(fd) })
	if err := syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		t.Fatal(err)
	}
	return fd
}

func SocketAddr(t testing.TB, fd int) netip.AddrPort {
	t.Helper()
	sa, err := syscall.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	in := sa.(*syscall.SockaddrInet4)
	return netip.AddrPortFrom(netip.AddrFrom4(in.Addr), uint16(in.Port))
}

// ResetConn closes a connection so that the other side sees a reset.
func ResetConn(c *net.TCPConn) {
	_ = c.SetLinger(0)
	_ = c.Close()
}

// ReadAll reads until the end of the stream or an error, and returns what it has read.
func ReadAll(c io.Reader) (string, error) {
	b, err := io.ReadAll(c)
	return string(b), err
}

// FreeAddress returns an address where nothing listens now. On Linux no other
// test gets it meanwhile, and clients that wait for a listener there connect
// from another address: from the same one the kernel may give them the same
// port, and they would connect to themselves. The ports of a test's addresses
// differ, so it may combine the host of one with the port of another.
func FreeAddress(t testing.TB) string {
	t.Helper()
	for {
		addr := testkit.FreeAddress(t)
		if reservePort(t, int(netip.MustParseAddrPort(addr).Port())) {
			return addr
		}
	}
}

// reservedPorts has the ports that FreeAddress and FreeUDP have given to running tests.
var reservedPorts sync.Map

// reservePort reserves a port until the end of the test. It returns false if the port is reserved already.
func reservePort(t testing.TB, port int) bool {
	_, isTaken := reservedPorts.LoadOrStore(port, true)
	if !isTaken {
		t.Cleanup(func() { reservedPorts.Delete(port) })
	}
	return !isTaken
}

// StartWithTwoBackends starts a POP with two backends in one region. Without affinity, a
// client's second connection would go to the other backend, which has none yet.
func StartWithTwoBackends(t testing.TB, env ...string) *POP {
	t.Helper()
	rows := []Row{StartBackend(t, "a", "sa").Row(), StartBackend(t, "b", "sa").Row()}
	return StartPOP(t, rows, append(TrustProxyHeaders, env...)...)
}

func OtherBackend(id string) string {
	if id == "a" {
		return "b"
	}
	return "a"
}

// FreeUDP returns a UDP port that is free on all addresses. It is below the range of ephemeral
// ports, so that the kernel gives it to no other socket.
func FreeUDP(t testing.TB) int {
	t.Helper()
	for {
		port := 20000 + rand.IntN(12000)
		if !reservePort(t, port) {
			continue
		}
		if c, err := net.ListenPacket("udp", fmt.Sprintf(":%d", port)); err == nil {
			c.Close()
			return port
		} else if !errors.Is(err, syscall.EADDRINUSE) {
			t.Fatal(err)
		}
	}
}
