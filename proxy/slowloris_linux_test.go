package proxy

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"golang.org/x/sys/unix"
)

// slowloris are clients that occupy connections on purpose. In turn they send nothing,
// a byte now and then, or half a PROXY header.
type slowloris struct {
	to      netip.AddrPort
	conns   []*net.TCPConn
	dropped atomic.Int64 // how many times the relay closed a client that must send a header
}

// actInterval is how long each client waits between two actions.
const actInterval = 4 * time.Second

const (
	saysNothing = iota
	drip
	halfHeader
	behaviours
)

func (s *slowloris) dial(i int) error {
	d := net.Dialer{Timeout: patience}
	if i%behaviours == halfHeader {
		d.LocalAddr = &net.TCPAddr{IP: headerSender.AsSlice()}
	}
	c, err := d.Dial("tcp", s.to.String())
	if err != nil {
		return err
	}
	s.conns[i] = c.(*net.TCPConn)
	return s.act(i)
}

// act makes client i send what its behaviour requires.
func (s *slowloris) act(i int) error {
	text := [behaviours]string{drip: "x", halfHeader: "PROXY TCP4 192.0.2.1"}[i%behaviours]
	_ = s.conns[i].SetDeadline(time.Now().Add(patience))
	_, err := io.WriteString(s.conns[i], text)
	return err
}

// actAgain is act for a client that has been connected for a while. One that must send
// a header reconnects if the relay has closed it.
func (s *slowloris) actAgain(i int) error {
	if i%behaviours != halfHeader {
		return s.act(i)
	}
	if !hasEnded(s.conns[i]) {
		return nil
	}
	s.dropped.Add(1)
	s.conns[i].Close()
	return s.dial(i)
}

// hasEnded reports whether the connection has ended. These clients never receive data,
// so a readable socket means an end.
func hasEnded(c *net.TCPConn) (ended bool) {
	raw, err := c.SyscallConn()
	if err != nil {
		return true
	}
	_ = raw.Control(func(fd uintptr) {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
		ended = err == nil && n > 0
	})
	return ended
}

// run keeps the clients connected until stop is closed. It closes ready when all have connected.
func (s *slowloris) run(stop <-chan struct{}, ready chan<- struct{}) (err error) {
	defer func() {
		for _, c := range s.conns {
			if c != nil {
				_ = c.SetLinger(0)
				c.Close()
			}
		}
	}()
	for i := range s.conns {
		err = errors.Join(err, s.dial(i))
	}
	close(ready)
	tick := time.NewTicker(actInterval / time.Duration(len(s.conns))) // one after the other, without bursts
	defer tick.Stop()
	for i := 0; err == nil; i = (i + 1) % len(s.conns) {
		select {
		case <-stop:
			return nil
		case <-tick.C:
			err = s.actAgain(i)
		}
	}
	<-stop
	return err
}

// visit connects, and waits for the echo of one request.
func visit(to netip.AddrPort) error {
	c, err := net.DialTCP("tcp", nil, net.TCPAddrFromAddrPort(to))
	if err != nil {
		return err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(patience))
	var b [requestSize]byte
	if _, err := c.Write(b[:]); err != nil {
		return err
	}
	_, err = io.ReadFull(c, b[:])
	return err
}

// TestServedBesideSlowClients checks that deliberately slow clients keep no other client from being served,
// and that those without their header are closed. The measure "slow" of bench shows the delay that they cause.
func TestServedBesideSlowClients(t *testing.T) {
	needs.Slow(t)
	needs.Check(t, needs.Hosts)
	t.Parallel()
	for _, impl := range implementations {
		t.Run(impl.name, func(t *testing.T) {
			addr := startEchoRelay(t, impl.name)
			slow := startSlowClients(t, addr, 600)
			for range 120 {
				if err := visit(addr); err != nil {
					t.Fatalf("a normal client: %v", err)
				}
			}
			eventually(t, "a client without a header is closed", func() bool { return slow.dropped.Load() > 0 })
		})
	}
}

// startEchoRelay starts a relay in a child process, with a backend that echoes.
func startEchoRelay(t *testing.T, impl string) netip.AddrPort {
	b := newBackend(t, func(c *net.TCPConn) {
		_ = c.SetDeadline(time.Time{}) // slow clients stay until the test ends
		var buf [requestSize]byte
		for n, err := 0, error(nil); err == nil; _, err = c.Write(buf[:n]) {
			if n, err = c.Read(buf[:]); err != nil {
				return
			}
		}
	})
	return startChild(t, impl, b.addr).addr
}

// startSlowClients returns when n slow clients have connected. They stay until the test ends.
func startSlowClients(t *testing.T, to netip.AddrPort, n int) *slowloris {
	needDescriptors(t, 2*n+1000)
	s, ready := &slowloris{to: to, conns: make([]*net.TCPConn, n)}, make(chan struct{})
	var acting sync.WaitGroup
	t.Cleanup(acting.Wait)
	acting.Go(func() {
		if err := s.run(t.Context().Done(), ready); err != nil {
			t.Errorf("slow clients: %v", err)
		}
	})
	<-ready
	return s
}

// needDescriptors fails the test if the process may not open n descriptors.
func needDescriptors(t *testing.T, n int) {
	t.Helper()
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	if limit.Cur < uint64(n) {
		t.Fatalf("this test needs %d descriptors (ulimit -n), there are %d", n, limit.Cur)
	}
}
