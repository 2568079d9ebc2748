package harness

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"runtime"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

// fabric connects network namespaces, and this machine's own one, by a TUN
// device in each. All packets pass through this process, which can cut a link
// between POPs, lose its packets and delay them, in each direction. Many
// machines have no netem, and losses that are made here can be repeated with
// their seed.
type fabric struct {
	links  *links
	ctx    context.Context
	all    sync.WaitGroup
	subnet string // first three bytes

	mu     sync.Mutex
	ports  map[netip.Addr]*tunPort
	queues map[[2]int]*packetQueue
}

// tunPort is the fabric's end of a TUN device. POP -1 is this machine, whose
// links have no faults.
type tunPort struct {
	pop  int
	file *os.File
}

func newFabric(t testing.TB, l *links, subnet string) *fabric {
	ctx, cancel := context.WithCancel(context.Background())
	f := &fabric{links: l, ctx: ctx, subnet: subnet, ports: map[netip.Addr]*tunPort{}, queues: map[[2]int]*packetQueue{}}
	t.Cleanup(func() {
		cancel()
		f.mu.Lock()
		for _, p := range f.ports {
			_ = p.file.Close()
		}
		f.mu.Unlock()
		f.all.Wait()
	})
	return f
}

// addPort creates a TUN device with an address in a namespace ("" is this
// machine's own) and starts to forward its packets.
func (f *fabric) addPort(space, device string, pop int, addr netip.Addr) error {
	file, err := openTUN(space, device)
	if err != nil {
		return err
	}
	in := func(args ...string) []string {
		if space != "" {
			args = append([]string{"-n", space}, args...)
		}
		return args
	}
	p := &tunPort{pop: pop, file: file}
	f.mu.Lock()
	f.ports[addr] = p
	f.mu.Unlock()
	if err := IP(in("addr", "add", addr.String()+"/24", "dev", device)...); err != nil {
		return err
	}
	if err := IP(in("link", "set", device, "up")...); err != nil {
		return err
	}
	f.all.Go(func() { f.forward(p) })
	return nil
}

// forward forwards the packets that a device sends, until the device is closed.
// It drops all but IPv4.
func (f *fabric) forward(from *tunPort) {
	buf := make([]byte, 1<<16)
	for {
		n, err := from.file.Read(buf)
		if err != nil {
			return // closed
		}
		if n < 20 || buf[0]>>4 != 4 {
			continue
		}
		f.mu.Lock()
		to := f.ports[netip.AddrFrom4([4]byte(buf[16:20]))] // the destination, RFC 791
		f.mu.Unlock()
		switch {
		case to == nil:
		case from.pop < 0 || to.pop < 0:
			_, _ = to.file.Write(buf[:n]) // if the queue is full, the packet is lost
		default:
			if delays := f.links.packetDelays(from.pop, to.pop); len(delays) > 0 {
				f.queueFor(from.pop, to).send(append([]byte(nil), buf[:n]...), delays)
			}
		}
	}
}

// queueFor returns the cable from one POP to another. It creates the cable at its
// first use.
func (f *fabric) queueFor(from int, to *tunPort) *packetQueue {
	f.mu.Lock()
	defer f.mu.Unlock()
	key := [2]int{from, to.pop}
	c := f.queues[key]
	if c == nil {
		c = newPacketQueue()
		f.queues[key] = c
		f.all.Go(func() { c.run(f.ctx, func(b []byte) { _, _ = to.file.Write(b) }) })
	}
	return c
}

// openTUN creates a TUN device in a namespace. The device stays there when the
// thread leaves the namespace.
func openTUN(space, device string) (*os.File, error) {
	if space != "" {
		runtime.LockOSThread()
		back, err := EnterNamespace("/proc/thread-self/ns/net", "/var/run/netns/"+space)
		if err != nil {
			return nil, err // the thread stays locked, so it ends with its goroutine
		}
		defer runtime.UnlockOSThread()
		defer back()
	}
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/net/tun: %w", err)
	}
	request, err := unix.NewIfreq(device)
	if err == nil {
		request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
		err = unix.IoctlIfreq(fd, unix.TUNSETIFF, request)
	}
	if err != nil {
		_ = unix.Close(fd)
		return nil, fmt.Errorf("make device %s: %w", device, err)
	}
	return os.NewFile(uintptr(fd), device), nil
}

// EnterNamespace moves the thread from the namespace now into the namespace then; both
// are paths. back moves it back.
func EnterNamespace(now, then string) (back func(), err error) {
	home, err := os.Open(now)
	if err != nil {
		return nil, err
	}
	there, err := os.Open(then)
	if err == nil {
		err = unix.Setns(int(there.Fd()), unix.CLONE_NEWNET)
		_ = there.Close()
	}
	if err != nil {
		_ = home.Close()
		return nil, fmt.Errorf("enter %s: %w", then, err)
	}
	return func() {
		if err := unix.Setns(int(home.Fd()), unix.CLONE_NEWNET); err != nil {
			panic(err) // the thread would do other work in a foreign network
		}
		_ = home.Close()
	}, nil
}
