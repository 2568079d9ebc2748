//go:build linux

package main

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// host is a network namespace with one address.
type host struct {
	addr      string
	namespace int // descriptor
}

func newHost(addr string) (*host, error) {
	h := &host{addr: addr}
	err := inNamespace(func() error { return unix.Unshare(unix.CLONE_NEWNET) }, func() (err error) {
		h.namespace, err = openNamespace()
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("make a network namespace, which needs root: %w", err)
	}
	// One measurement must not teach the kernel about the line for the next.
	return h, h.shell("ip link set lo up; echo 1 > /proc/sys/net/ipv4/tcp_no_metrics_save; echo 1 > /proc/sys/net/ipv4/ip_forward")
}

func openNamespace() (int, error) {
	return unix.Open("/proc/thread-self/ns/net", unix.O_RDONLY|unix.O_CLOEXEC, 0)
}

// inNamespace calls fn on a thread that enter has moved to another namespace.
func inNamespace(enter, fn func() error) error {
	runtime.LockOSThread()
	home, err := openNamespace()
	if err != nil {
		return err
	}
	defer unix.Close(home)
	if err = enter(); err == nil {
		err = fn()
	}
	if unix.Setns(home, unix.CLONE_NEWNET) == nil {
		runtime.UnlockOSThread()
	}
	return err
}

// do calls fn. The sockets that it opens and the processes that it starts are on the host.
func (h *host) do(fn func() error) error {
	return inNamespace(func() error { return unix.Setns(h.namespace, unix.CLONE_NEWNET) }, fn)
}

func (h *host) shell(script string) error { return h.run(exec.Command("sh", "-ec", script)) }

func (h *host) run(cmd *exec.Cmd) error {
	return h.do(func() error {
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", strings.Join(cmd.Args, " "), err, out)
		}
		return nil
	})
}

// addInterface adds a TUN interface that leads to a network, and returns its descriptor.
func (h *host) addInterface(name, network, congestion string) (fd int, err error) {
	err = h.do(func() error {
		request, err := unix.NewIfreq(name)
		if err != nil {
			return err
		}
		if fd, err = unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC, 0); err != nil {
			return err
		}
		request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
		return unix.IoctlIfreq(fd, unix.TUNSETIFF, request)
	})
	if err != nil {
		return 0, fmt.Errorf("make a TUN interface: %w", err)
	}
	return fd, h.shell(fmt.Sprintf("ip addr add %[2]s dev %[1]s; ip link set %[1]s txqueuelen 10000 up; ip route add %[3]s dev %[1]s congctl %[4]s",
		name, h.addr, network, congestion))
}

// quality describes a line. Loss applies to each direction.
type quality struct {
	roundTrip   time.Duration
	mbit        float64
	lossPercent float64
}

const maxQueueTime = 50 * time.Millisecond // a line drops the packets that would wait longer

// line carries packets between two interfaces for as long as the process runs.
type line struct{ quality atomic.Pointer[quality] }

func newLine(a, b int, q quality) *line {
	l := &line{}
	l.quality.Store(&q)
	go l.carry(a, b)
	go l.carry(b, a)
	return l
}

type packet struct {
	data    []byte
	arrival time.Time
}

func (l *line) carry(from, to int) {
	onTheWay := make(chan packet, 1<<16)
	go deliver(onTheWay, to)
	var busyUntil time.Time
	for buf := make([]byte, 2048); ; {
		n, err := unix.Read(from, buf)
		q, now := l.quality.Load(), time.Now()
		queued := max(busyUntil.Sub(now), 0)
		if err == nil && queued <= maxQueueTime && rand.Float64()*100 >= q.lossPercent {
			busyUntil = now.Add(queued + time.Duration(float64(8*n)*float64(time.Microsecond)/q.mbit))
			onTheWay <- packet{bytes.Clone(buf[:n]), busyUntil.Add(q.roundTrip / 2)}
		}
	}
}

func deliver(packets <-chan packet, to int) {
	for p := range packets {
		for time.Now().Before(p.arrival) {
			wait := unix.NsecToTimespec(int64(time.Until(p.arrival)))
			_ = unix.Nanosleep(&wait, nil) // more exact than Go's timers
		}
		_, _ = unix.Write(to, p.data) // a failure is a lost packet
	}
}
