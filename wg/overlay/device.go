package overlay

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/wg"
	"github.com/edgeproxy/edgeproxy/wg/device"
)

func (o *Overlay) setFailure(err error) {
	if o.failure != err.Error() {
		o.log.Error().Err(err).Msg("WireGuard overlay failed, serving without it")
	}
	o.failure = err.Error()
}

// Open opens the device in the first mode that works. It is called before the POP serves,
// because the mode decides how connections are relayed.
func (o *Overlay) Open(now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.openLocked(now)
}

func (o *Overlay) openLocked(now time.Time) {
	if o.isOff() || o.closed || o.device != nil || now.Before(o.retry) {
		return
	}
	o.retry = now.Add(openRetry)
	if err := o.keys.open(); err != nil {
		o.setFailure(err)
		return
	}
	modes := []device.Mode{device.Mode(o.cfg.WG)}
	if o.cfg.WG == "auto" {
		modes = []device.Mode{device.Kernel, device.TUN, device.Netstack}
	}
	if o.mode != "" {
		modes = []device.Mode{o.mode} // keep the mode, because connections are relayed accordingly
	}
	var failures []string
	for _, mode := range modes {
		cfg := device.Config{
			Mode: mode, Interface: o.cfg.WGInterface, Port: uint16(o.cfg.WGPort), PrivateKey: o.keys.private(),
			Addresses: o.addresses(), MTU: o.cfg.WGMTU, Node: o.node,
		}
		o.noIPv6 = ""
		d, err := device.Open(cfg, o.log)
		if errors.Is(err, device.ErrNoIPv6) { // an overlay without IPv6 is better than none
			o.noIPv6 = err.Error()
			o.log.Warn().Err(err).Msg("cannot use IPv6 in the overlay, continuing without it")
			cfg.Addresses = o.supported(cfg.Addresses)
			d, err = device.Open(cfg, o.log)
		}
		if errors.Is(err, device.ErrAddress) { // followPlan tries the others again
			if six := slices.DeleteFunc(slices.Clone(cfg.Addresses), func(a netip.Prefix) bool { return a.Addr().Is4() }); len(six) > 0 {
				o.log.Warn().Err(err).Msg("cannot use IPv4 in the overlay, continuing without it")
				cfg.Addresses = six
				d, err = device.Open(cfg, o.log)
			}
		}
		if err != nil {
			failures = append(failures, fmt.Sprintf("%s: %v", mode, err))
			if tryOtherMode(err) {
				continue
			}
			break
		}
		if len(failures) > 0 {
			o.log.Info().Str("mode", string(mode)).Strs("instead_of", failures).Msg("overlay uses a fallback WireGuard mode, because the preferred mode failed")
		}
		o.device, o.mode, o.failure, o.addrs, o.plan = d, mode, "", cfg.Addresses, wg.Plan{}
		o.peerRoutes.Store(nil)
		if mode == device.Netstack {
			o.inProcess.Store(true)
			o.dialer.Store(d)
		}
		o.log.Info().Str("mode", string(mode)).Str("interface", o.cfg.WGInterface).Uint16("port", d.Port()).Msg("overlay up")
		if r := o.replication.Load(); r != nil {
			(*r).UpdateTags() // the key may be new
		}
		return
	}
	o.setFailure(errors.New(strings.Join(failures, "; ")))
}

// tryOtherMode reports whether another mode of device may work. It returns false if the
// interface, the port or an address is in use, because another device would only hide that
// problem.
func tryOtherMode(err error) bool {
	for _, lacks := range []error{device.ErrNoKernel, device.ErrNoTUN, device.ErrRights, device.ErrUnsupported} {
		if errors.Is(err, lacks) {
			return true
		}
	}
	return false
}

// addresses returns this POP's addresses from its row. If there is no row yet, it returns
// the one that is derived from the name.
func (o *Overlay) addresses() []netip.Prefix {
	own, _ := o.rows.Load().pop(o.node)
	own.Name, own.Six = o.node, o.networks.POPSix(o.node)
	if !own.Four.IsValid() || !o.networks.Contains(own.Four) {
		own.Four = netip.Addr{}
	}
	return o.layout.Plan(o.node, wg.Roster{POPs: []wg.POP{own}}).Addresses
}

// supported returns the addresses that the device can have.
func (o *Overlay) supported(addrs []netip.Prefix) []netip.Prefix {
	if o.noIPv6 == "" {
		return addrs
	}
	return slices.DeleteFunc(slices.Clone(addrs), func(a netip.Prefix) bool { return a.Addr().Is6() })
}

// ownIPv6 returns this POP's IPv6 address, or the zero address if the machine has no IPv6.
func (o *Overlay) ownIPv6() netip.Addr {
	if o.noIPv6 != "" {
		return netip.Addr{}
	}
	return o.networks.POPSix(o.node)
}

// Userspace reports whether backends in the overlay can only be reached through the network
// stack in this process.
func (o *Overlay) Userspace() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.mode == device.Netstack || o.mode == "" && (o.cfg.WG == "auto" || o.cfg.WG == string(device.Netstack))
}

// Close closes the device for good, because the successor may open it.
func (o *Overlay) Close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.closed = true
	o.dropLocked()
}

// dropLocked closes the device.
func (o *Overlay) dropLocked() {
	o.streams.close()
	if o.device != nil {
		o.dialer.Store(nil)
		if err := o.device.Close(); err != nil {
			o.log.Warn().Err(err).Msg("cannot close the WireGuard device cleanly")
		}
		o.device = nil
	}
}

// Reaches reports whether an address can be reached only through DialContext: it is in the
// overlay or in a network behind a WireGuard peer, and the overlay exists in this process only. It is
// called for every connection.
func (o *Overlay) Reaches(a netip.Addr) bool {
	if !o.inProcess.Load() {
		return false
	}
	if o.networks.Contains(a) {
		return true
	}
	if routes := o.peerRoutes.Load(); routes != nil {
		for _, r := range *routes {
			if r.Contains(a) {
				return true
			}
		}
	}
	return false
}

// DialContext connects through the overlay's network stack in this process.
func (o *Overlay) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	d := o.dialer.Load()
	if d == nil {
		return nil, errors.New("the overlay is down: this POP's WireGuard device is not running")
	}
	return d.DialContext(ctx, network, addr)
}
