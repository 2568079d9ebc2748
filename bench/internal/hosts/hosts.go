//go:build linux

// Package hosts makes a small network for a benchmark: hosts that are network namespaces without names, slow lines
// between them, and the processes on them. Hosts and lines last as long as this process. It needs root.
package hosts

import (
	"fmt"
	"os/exec"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"
)

// Host is a network namespace with one address.
type Host struct {
	Addr      string
	namespace int // descriptor
}

// New returns a host with only a loopback interface.
func New(addr string) (*Host, error) {
	h := &Host{Addr: addr}
	err := inNamespace(func() error { return unix.Unshare(unix.CLONE_NEWNET) }, func() (err error) {
		h.namespace, err = openNamespace()
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("make a network namespace, which needs root: %w", err)
	}
	// One measurement must not teach the kernel about the line for the next.
	return h, h.Shell("ip link set lo up; echo 1 > /proc/sys/net/ipv4/tcp_no_metrics_save; echo 1 > /proc/sys/net/ipv4/ip_forward")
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

// Do calls fn. The sockets that it opens and the processes that it starts are on the host.
func (h *Host) Do(fn func() error) error {
	return inNamespace(func() error { return unix.Setns(h.namespace, unix.CLONE_NEWNET) }, fn)
}

// Shell runs a script on the host.
func (h *Host) Shell(script string) error { return h.Run(exec.Command("sh", "-ec", script)) }

// Run runs a command on the host. Its error has the output.
func (h *Host) Run(cmd *exec.Cmd) error {
	return h.Do(func() error {
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", strings.Join(cmd.Args, " "), err, out)
		}
		return nil
	})
}

// AddInterface adds a TUN interface that leads to a network, and returns its descriptor. congestion is
// the default congestion control of that route, in the words of "ip route".
func (h *Host) AddInterface(name, network, congestion string) (fd int, err error) {
	err = h.Do(func() error {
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
	return fd, h.Shell(fmt.Sprintf("ip addr add %[2]s dev %[1]s; ip link set %[1]s txqueuelen 10000 up; ip route add %[3]s dev %[1]s congctl %[4]s",
		name, h.Addr, network, congestion))
}
