package harness

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/netip"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/pires/go-proxyproto"
)

// TrustProxyHeaders makes a POP expect and trust PROXY headers from this machine.
var TrustProxyHeaders = []string{"EDGEPROXY_PROXY_PROTOCOL=on", "EDGEPROXY_TRUSTED_PROXIES=127.0.0.1"}

// ClientConn is a client's connection through a POP to a backend, which has sent its greeting.
type ClientConn struct {
	*net.TCPConn
	R       *bufio.Reader
	Backend string // id in the greeting
	region  string // region in the greeting
}

var GreetingPattern = regexp.MustCompile(`^Backend: (\S+) \| Region: (\S+) \| Your IP: `)

// ProxyHeader returns a PROXY header of version 1 or 2 for a client with address from.
func ProxyHeader(version byte, from string) []byte {
	addr := netip.MustParseAddr(from)
	to := net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 443}
	if addr.Is6() && !addr.Is4In6() {
		to.IP = net.ParseIP("2001:db8::1")
	}
	if version == 1 && addr.Is4In6() { // which the library would write as IPv4
		return fmt.Appendf(nil, "PROXY TCP6 %s ::ffff:192.0.2.1 40000 443\r\n", addr)
	}
	var b bytes.Buffer
	h := proxyproto.HeaderProxyFromAddrs(version, net.TCPAddrFromAddrPort(netip.AddrPortFrom(addr, 40000)), &to)
	if _, err := h.WriteTo(&b); err != nil {
		panic(err) // the test gave an invalid address
	}
	return b.Bytes()
}

// Dial connects to the POP and sends first. The connection has a deadline.
func (p *POP) Dial(first []byte) (*net.TCPConn, error) {
	c, err := net.DialTimeout("tcp", ReachableAddr(p.ListenAddr()), WaitTimeout)
	if err != nil {
		return nil, err
	}
	tcp := c.(*net.TCPConn)
	if err := tcp.SetDeadline(time.Now().Add(WaitTimeout)); err != nil {
		return nil, err
	}
	if _, err := tcp.Write(first); err != nil {
		tcp.Close()
		return nil, err
	}
	return tcp, nil
}

// Connect is Dial that ends the test on an error. The connection is closed when the test ends.
func (p *POP) Connect(t testing.TB, first []byte) *net.TCPConn {
	t.Helper()
	c, err := p.Dial(first)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// DialBackend connects and reads the backend's greeting. If from is not empty, it
// sends a PROXY header with this client address.
func (p *POP) DialBackend(from string) (*ClientConn, error) {
	var first []byte
	if from != "" {
		first = ProxyHeader(2, from)
	}
	return p.DialBackendWith(first)
}

func (p *POP) DialBackendWith(first []byte) (*ClientConn, error) {
	c, err := p.Dial(first)
	if err != nil {
		return nil, err
	}
	v := &ClientConn{TCPConn: c, R: bufio.NewReader(c)}
	line, err := v.R.ReadString('\n')
	if err != nil {
		c.Close()
		return nil, fmt.Errorf("no greeting: %w", err)
	}
	m := GreetingPattern.FindStringSubmatch(line)
	if m == nil {
		c.Close()
		return nil, fmt.Errorf("strange greeting %q", line)
	}
	v.Backend, v.region = m[1], m[2]
	return v, nil
}

// ConnectToBackend is DialBackend that ends the test on an error. The connection is closed when the test ends.
func (p *POP) ConnectToBackend(t testing.TB, from string) *ClientConn {
	t.Helper()
	v, err := p.DialBackend(from)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { v.Close() })
	return v
}

// BackendFor returns the backend that a client gets, and closes the connection.
func (p *POP) BackendFor(t testing.TB, from string) string {
	t.Helper()
	v, err := p.DialBackend(from)
	if err != nil {
		t.Fatal(err)
	}
	v.Close()
	return v.Backend
}

// CheckBackend returns nil if a client gets this backend.
func (p *POP) CheckBackend(from, backend string) error {
	v, err := p.DialBackend(from)
	if err != nil {
		return err
	}
	v.Close()
	if v.Backend != backend {
		return fmt.Errorf("a client got %s, want %s", v.Backend, backend)
	}
	return nil
}

// Echo sends a line and checks that it comes back.
func (v *ClientConn) Echo(line string) error {
	if err := v.SetDeadline(time.Now().Add(WaitTimeout)); err != nil {
		return err
	}
	if _, err := io.WriteString(v, line+"\n"); err != nil {
		return err
	}
	got, err := v.R.ReadString('\n')
	if want := fmt.Sprintf("[%s] Echo: %s\n", v.Backend, line); err == nil && got != want {
		err = fmt.Errorf("echo %q, want %q", got, want)
	}
	return err
}

// CheckAlive fails the test if the backend no longer echoes a line on this connection.
func (v *ClientConn) CheckAlive(t testing.TB) {
	t.Helper()
	if err := v.Echo("still there?"); err != nil {
		t.Errorf("an open connection to %s broke: %v", v.Backend, err)
	}
}

// CheckClosed returns nil if the POP closes the connection in time, without sending anything.
func CheckClosed(c net.Conn, within time.Duration) error {
	began := time.Now()
	if err := c.SetReadDeadline(began.Add(WaitTimeout)); err != nil {
		return err
	}
	text, err := ReadAll(c)
	took := time.Since(began)
	var timeout net.Error
	switch {
	case errors.As(err, &timeout) && timeout.Timeout():
		return fmt.Errorf("still open after %s", took)
	case strings.TrimSpace(text) != "":
		return fmt.Errorf("got %q, want a close", text)
	case took > within:
		return fmt.Errorf("closed after %s, want at most %s", took, within)
	}
	return nil // by FIN, or by RST if the POP had not read everything
}

// NoHealthChecks turns health checks off, so that only clients connect to the backends.
const NoHealthChecks = "EDGEPROXY_HEALTH_CHECK=off"

// OpenMany opens n connections, at most 32 at a time, and checks that each echoes a line.
func (p *POP) OpenMany(n int) ([]*ClientConn, error) {
	visits, errs := make([]*ClientConn, n), make([]error, n)
	var all sync.WaitGroup
	next := make(chan int)
	for range 32 {
		all.Go(func() {
			for i := range next {
				if visits[i], errs[i] = p.DialBackend(""); errs[i] == nil {
					errs[i] = visits[i].Echo("hello")
				}
			}
		})
	}
	for i := range n {
		next <- i
	}
	close(next)
	all.Wait()
	return visits, errors.Join(errs...)
}

func CloseAll(visits []*ClientConn) {
	for _, v := range visits {
		if v != nil {
			v.Close()
		}
	}
}

const NoAffinity = "EDGEPROXY_BINDING_TTL_SECS=0"

// HoldConnections opens n connections at the same time and keeps them until the test ends.
// It also returns how many got no backend.
func (p *POP) HoldConnections(t testing.TB, n int) (open []*ClientConn, refused int) {
	t.Helper()
	var all sync.WaitGroup
	visits := make([]*ClientConn, n)
	start := make(chan struct{})
	for i := range n {
		all.Go(func() {
			<-start
			visits[i], _ = p.DialBackend("") // no greeting: refused
		})
	}
	close(start)
	all.Wait()
	for _, v := range visits {
		if v == nil {
			refused++
			continue
		}
		open = append(open, v)
		t.Cleanup(func() { v.Close() })
	}
	return open, refused
}

func WithinTolerance(got int, want, tolerance float64) bool {
	return math.Abs(float64(got)-want) <= tolerance*want
}

// CheckConnectRefused returns nil once the POP refuses new connections.
func (p *POP) CheckConnectRefused() error {
	c, err := p.Dial(nil)
	if err == nil {
		ResetConn(c)
		return errors.New("still accepts")
	}
	if errors.Is(err, syscall.ECONNREFUSED) {
		return nil
	}
	return err
}

func CountByBackend(visits []*ClientConn) map[string]int {
	n := map[string]int{}
	for _, v := range visits {
		n[v.Backend]++
	}
	return n
}

// OpenBurst opens n connections at each of the POPs, all at the same time. It
// returns those that got through, which stay open.
func OpenBurst(t *testing.T, n int, pops ...*POP) (open []*ClientConn) {
	t.Helper()
	var mu sync.Mutex
	var all sync.WaitGroup
	for _, p := range pops {
		all.Go(func() {
			got, _ := p.HoldConnections(t, n)
			mu.Lock()
			defer mu.Unlock()
			open = append(open, got...)
		})
	}
	all.Wait()
	return open
}
