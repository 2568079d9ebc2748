package proxy

import (
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testaids/needs"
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
	silence = iota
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

// measureP99 lets a normal client visit two relays in turn, n times each. It returns for each the
// p99 of a connection with one question and answer.
func measureP99(t *testing.T, relays [2]netip.AddrPort, n int) (p99 [2]time.Duration) {
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	var elapsed [2][]time.Duration
	for range n {
		for _, i := range rand.Perm(len(relays)) {
			<-tick.C
			d, err := visit(relays[i])
			if err != nil {
				t.Fatalf("a normal client: %v", err)
			}
			elapsed[i] = append(elapsed[i], d)
		}
	}
	for i := range p99 {
		slices.Sort(elapsed[i])
		p99[i] = elapsed[i][n*99/100]
	}
	return p99
}

func visit(to netip.AddrPort) (time.Duration, error) {
	began := time.Now()
	c, err := net.DialTCP("tcp", nil, net.TCPAddrFromAddrPort(to))
	if err != nil {
		return 0, err
	}
	defer c.Close()
	_ = c.SetDeadline(began.Add(patience))
	var b [requestSize]byte
	if _, err := c.Write(b[:]); err != nil {
		return 0, err
	}
	_, err = io.ReadFull(c, b[:])
	return time.Since(began), err
}

// TestServedBesideSlowClients checks that deliberately slow clients keep no other client from being served.
func TestServedBesideSlowClients(t *testing.T) {
	t.Parallel()
	for _, impl := range implementations {
		t.Run(impl.name, func(t *testing.T) {
			addr := startEchoRelay(t, impl.name)
			startSlowClients(t, addr, 600)
			for range 120 {
				if _, err := visit(addr); err != nil {
					t.Fatalf("a normal client: %v", err)
				}
			}
		})
	}
}

// TestSlowloris checks that 4,000 slow clients raise the p99 of normal clients by at most a fifth, and
// that those that must send a header are closed. The slow clients themselves take CPU time from the
// test. So it compares with a second relay, which runs at the same time and has none of them.
func TestSlowloris(t *testing.T) {
	needs.Declare(t, needs.Machine)
	needs.Flaky(t, "the reactor's ratio is 1.08 to 1.20, depending on the machine, and a p99 on shared cores varies widely")
	const slow, want = 4000, 1.2
	for _, impl := range implementations {
		t.Run(impl.name, func(t *testing.T) {
			with, without := startEchoRelay(t, impl.name), startEchoRelay(t, impl.name)
			s := startSlowClients(t, with, slow)
			if ratio := p99Ratio(t, with, without, want); ratio > want {
				t.Errorf("the normal clients' p99 is %.2f times the one without slow clients, want at most %.2f", ratio, want)
			}
			if s.dropped.Load() == 0 {
				t.Error("no client without a header was closed")
			}
		})
	}
}

// p99Ratio returns the median of the ratios of two relays' p99. Single rounds vary widely, so it
// adds rounds while the median is above want.
func p99Ratio(t *testing.T, a, b netip.AddrPort, want float64) (median float64) {
	const minRounds, maxRounds, visits = 7, 45, 1000
	var ratios []float64
	for len(ratios) < minRounds || median > want && len(ratios) < maxRounds {
		p99 := measureP99(t, [2]netip.AddrPort{a, b}, visits)
		ratios = append(ratios, float64(p99[0])/float64(p99[1]))
		slices.Sort(ratios)
		median = ratios[len(ratios)/2]
	}
	t.Logf("the ratio of the p99 is %.2f, the median of %.2f", median, ratios)
	return median
}

// startEchoRelay starts a relay in a child process, with a backend that echoes.
func startEchoRelay(t *testing.T, impl string) netip.AddrPort {
	b := newBackend(t, func(c *net.TCPConn) {
		_ = c.SetDeadline(time.Time{}) // slow clients stay for all rounds, which can take longer than patience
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
