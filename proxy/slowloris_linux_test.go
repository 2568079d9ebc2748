package proxy

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// slowloris are clients that occupy connections on purpose. In turn they send nothing,
// a byte now and then, or half a PROXY header.
type slowloris struct {
	to      netip.AddrPort
	conns   []*net.TCPConn
	dropped int // how many times the relay closed a client that must send a header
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
	_ = c.SetDeadline(time.Now().Add(patience))
	return s.act(i)
}

// act makes client i send what its behaviour requires.
func (s *slowloris) act(i int) error {
	text := [behaviours]string{drip: "x", halfHeader: "PROXY TCP4 192.0.2.1"}[i%behaviours]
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
	s.dropped++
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

// measureVisits runs some normal clients for the length and returns how long each
// connection with one question and answer took, sorted.
func measureVisits(t *testing.T, to netip.AddrPort, length time.Duration) (elapsed []time.Duration) {
	const clients, every = 4, 10 * time.Millisecond
	var all sync.WaitGroup
	var mu sync.Mutex
	for range clients {
		all.Go(func() {
			tick := time.NewTicker(every)
			defer tick.Stop()
			for end := time.Now().Add(length); time.Now().Before(end); <-tick.C {
				d, err := visit(to)
				if err != nil {
					t.Errorf("a normal client: %v", err)
					return
				}
				mu.Lock()
				elapsed = append(elapsed, d)
				mu.Unlock()
			}
		})
	}
	all.Wait()
	slices.Sort(elapsed)
	return elapsed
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

// TestSlowloris checks that deliberately slow clients keep no other client from being served.
// With EDGEPROXY_TEST=soak there are 4,000, and those that must send a header are closed.
func TestSlowloris(t *testing.T) {
	t.Parallel()
	slow, length := soakCount(600, 4000), time.Duration(soakCount(300, 15_000))*time.Millisecond
	needDescriptors(t, 2*slow+1000)
	for _, impl := range implementations {
		t.Run(impl.name, func(t *testing.T) {
			b := newBackend(t, func(c *net.TCPConn) {
				var buf [requestSize]byte
				for n, err := 0, error(nil); err == nil; _, err = c.Write(buf[:n]) {
					if n, err = c.Read(buf[:]); err != nil {
						return
					}
				}
			})
			visitBesideSlowClients(t, startChild(t, impl.name, b.addr).addr, slow, length)
		})
	}
}

// visitBesideSlowClients fails the test unless every normal client is served while the slow ones are connected.
func visitBesideSlowClients(t *testing.T, to netip.AddrPort, slow int, length time.Duration) {
	stop, ready := make(chan struct{}), make(chan struct{})
	s := &slowloris{to: to, conns: make([]*net.TCPConn, slow)}
	var acting sync.WaitGroup
	var err error
	acting.Go(func() { err = s.run(stop, ready) })
	<-ready
	elapsed := measureVisits(t, to, length)
	close(stop)
	if acting.Wait(); err != nil {
		t.Errorf("slow clients: %v", err)
	}
	if testsEnabled("soak") && s.dropped == 0 {
		t.Error("no client without a header was closed")
	}
	if len(elapsed) == 0 {
		t.Fatal("no normal client was served")
	}
	t.Logf("beside %d slow clients: p50 %v, p99 %v of %d", slow, elapsed[len(elapsed)/2], elapsed[len(elapsed)*99/100], len(elapsed))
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
