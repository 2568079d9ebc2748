// Package device runs one WireGuard device as package wg plans it: in the kernel, in this
// process on a TUN interface, or in this process on its own TCP/IP stack, which needs no
// privileges.
//
//	d, err := device.Open(device.Config{
//		Mode: device.Netstack, Port: wg.Port, PrivateKey: key, Addresses: own, Node: "pop-sa",
//	}, log)
//	if err != nil {
//		return err // says what is wrong and what to do
//	}
//	defer d.Close()
//	err = d.Configure(wg.Diff(wg.Plan{}, plan))
//	conn, err := d.DialContext(ctx, "tcp", "10.50.0.9:80")
//
// What always holds:
//
//   - Interfaces that this POP has not created are never changed.
//   - Close removes everything that Open created. If the process is killed only a kernel
//     interface and a hub's routing rules remain, and the next Open takes them over.
//   - A peer that has roamed keeps its endpoint until a change has a new one.
//   - No sysctl is changed but those of the device's own interface.
//   - Packets are forwarded only between peers, unless another interface of the machine forwards too.
//
// The package does not decide which peers a device has or in which mode it runs, and it
// stores no keys.
package device

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/edgeproxy/edgeproxy/wg"
)

// tunnel is the WireGuard side of a device. close is called once, after everything else.
type tunnel interface {
	configure([]wg.Change) error
	setKey([32]byte) error
	status() (deviceStatus, error)
	close() error
}

// network is the side of a device that has the unencrypted packets: the kernel or our own
// stack. close is called once, before the tunnel's.
type network interface {
	setAddresses([]netip.Prefix) error
	setForwarding(bool) error
	setRoutes([]netip.Prefix) error
	setMTU(int) error
	restore(addresses, routes []netip.Prefix, mtu int) (restored bool, err error)
	ping(context.Context, netip.Addr) (time.Duration, error)
	dial(ctx context.Context, network, addr string) (net.Conn, error)
	listen(context.Context, netip.AddrPort) (net.Listener, error)
	close() error
}

// Device is an open WireGuard device. Its methods are safe for concurrent use.
type Device struct {
	cfg     Config
	tunnel  tunnel
	network network
	port    uint16
	failed  chan error
	closing atomic.Bool // Close was called, so the device has not failed

	mu     sync.Mutex // held during every change
	closed bool
}

// Open creates and starts a device. The error wraps one of the package's error variables if
// another mode may work.
func Open(cfg Config, log zerolog.Logger) (*Device, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	log = log.With().Str("component", "wg").Logger()
	d := &Device{cfg: cfg, failed: make(chan error, 1)}
	switch cfg.Mode {
	case Kernel:
		d.tunnel, d.network, err = openKernel(cfg, log, d.reportFailure)
	case TUN:
		d.tunnel, d.network, err = openTUN(cfg, log, d.reportFailure)
	default:
		d.tunnel, d.network, err = openNetstack(cfg, log, d.reportFailure)
	}
	if err != nil {
		return nil, err
	}
	if err := d.start(); err != nil {
		d.Close()
		return nil, err
	}
	return d, nil
}

func (d *Device) start() error {
	if err := d.network.setAddresses(d.cfg.Addresses); err != nil {
		return err
	}
	if err := d.network.setForwarding(d.cfg.Forward); err != nil {
		return err
	}
	s, err := d.tunnel.status()
	if err != nil {
		return err
	}
	// wireguard-go reports port 0 on a machine without IPv6.
	if d.port = s.port; d.port == 0 {
		d.port = d.cfg.Port
	}
	return nil
}

// reportFailure sends err to Failed. The goroutine that watches the device calls it, at
// most once.
func (d *Device) reportFailure(err error) {
	if !d.closing.Load() {
		d.failed <- err
	}
}

// Mode returns where WireGuard runs.
func (d *Device) Mode() Mode { return d.cfg.Mode }

// Port returns the UDP port, which is the same for IPv4 and IPv6.
func (d *Device) Port() uint16 { return d.port }

// Failed receives one error if the device fails, for example because someone has deleted
// the interface. Close the device then and open another one.
func (d *Device) Failed() <-chan error { return d.failed }

// Configure applies changes from wg.Diff. Applying them twice has the same effect as once.
func (d *Device) Configure(changes []wg.Change) error {
	if len(changes) == 0 {
		return nil
	}
	return d.whileOpen(func() error { return d.tunnel.configure(changes) })
}

// SetPrivateKey changes the private key. The tunnels make a new handshake with peers that
// know the new key, and connections inside them continue. A peer with the same key is
// removed.
func (d *Device) SetPrivateKey(key [32]byte) error {
	return d.whileOpen(func() error { return d.tunnel.setKey(key) })
}

// SetAddresses replaces the device's own addresses and the connected routes. Connections
// that use a removed address break.
func (d *Device) SetAddresses(addresses []netip.Prefix) error {
	return d.whileOpen(func() error {
		if err := checkAddresses(addresses, d.cfg.MTU); err != nil {
			return err
		}
		d.cfg.Addresses = slices.Clone(addresses)
		return d.network.setAddresses(d.cfg.Addresses)
	})
}

// SetRoutes replaces the routes to networks behind peers.
func (d *Device) SetRoutes(routes []netip.Prefix) error {
	return d.whileOpen(func() error { return d.network.setRoutes(slices.Clone(routes)) })
}

// SetForwarding turns the forwarding of packets between peers on or off.
func (d *Device) SetForwarding(on bool) error {
	return d.whileOpen(func() error { return d.network.setForwarding(on) })
}

// MTU returns the size of the largest packets that the device carries.
func (d *Device) MTU() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.cfg.MTU
}

// SetMTU changes the size of the largest packets that the device carries.
func (d *Device) SetMTU(mtu int) error {
	return d.whileOpen(func() error {
		if err := checkAddresses(d.cfg.Addresses, mtu); err != nil {
			return err
		}
		d.cfg.MTU = mtu
		return d.network.setMTU(mtu)
	})
}

// Restore repairs the interface if another program has removed these addresses or routes, or has
// set it down. It reports whether it has changed something. Call it every second: it also notices whether
// other interfaces forward.
func (d *Device) Restore(addresses, routes []netip.Prefix) (restored bool, err error) {
	err = d.whileOpen(func() (err error) {
		restored, err = d.network.restore(addresses, routes, d.cfg.MTU)
		return err
	})
	return restored, err
}

func (d *Device) whileOpen(f func() error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return net.ErrClosed
	}
	return f()
}

// Peers returns the state of all peers, sorted by key.
func (d *Device) Peers() ([]wg.Status, error) {
	var s deviceStatus
	err := d.whileOpen(func() (err error) { s, err = d.tunnel.status(); return err })
	return s.peers, err
}

// DialContext connects to an IP address and port by TCP, inside the device's own stack if
// it has one. errors.Is finds ECONNREFUSED and the like in its errors, as with net.Dialer.
func (d *Device) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	return d.network.dial(ctx, network, addr)
}

// Listen listens for TCP connections, inside the device's own stack if it has one. The
// caller closes the listener, at the latest when it closes the device.
func (d *Device) Listen(ctx context.Context, addr netip.AddrPort) (net.Listener, error) {
	return d.network.listen(ctx, addr)
}

// Close removes everything that Open created, and waits for its goroutines. Connections
// inside the device's own stack are reset. Closing twice is safe.
func (d *Device) Close() error {
	d.closing.Store(true)
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return nil
	}
	d.closed = true
	err := d.network.close()
	if err2 := d.tunnel.close(); err == nil {
		err = err2
	}
	if err != nil {
		return fmt.Errorf("cannot close WireGuard device %s: %w", d.cfg.Interface, err)
	}
	return nil
}
