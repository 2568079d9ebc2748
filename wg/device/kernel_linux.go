package device

import (
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/rs/zerolog"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/edgeproxy/edgeproxy/wg"
)

const linkType = "wireguard"

// kernelTunnel is the WireGuard of the Linux kernel.
type kernelTunnel struct {
	link   *systemLink
	client *wgctrl.Client
}

// alias returns the alias that marks an interface as this POP's. With it the POP finds its
// interface again after kill -9, and leaves all others alone.
func alias(node string) string { return "edgeproxy " + node }

func openKernel(cfg Config, log zerolog.Logger, fail func(error)) (tunnel, network, error) {
	l := &systemLink{name: cfg.Interface, log: log}
	if err := l.createKernelLink(alias(cfg.Node)); err != nil {
		return nil, nil, err
	}
	t, err := configureKernel(cfg, l)
	if err != nil {
		l.delete()
		return nil, nil, err
	}
	w, err := watchLink(l, fail)
	if err != nil {
		t.close()
		l.delete()
		return nil, nil, err
	}
	l.remove = func() error {
		w.stop()
		return l.delete()
	}
	return t, l, nil
}

// createKernelLink creates the interface, or takes over the one that a killed process of
// this POP has left.
func (l *systemLink) createKernelLink(alias string) error {
	existing, err := findLink(l.name)
	if err != nil {
		return err
	}
	if existing != nil {
		if existing.Type() != linkType || existing.Attrs().Alias != alias {
			return foreignError(l.name)
		}
		l.link = existing
		return l.setRoutes(nil) // callers do not call SetRoutes if there are none
	}
	attrs := netlink.NewLinkAttrs()
	attrs.Name = l.name
	err = netlink.LinkAdd(&netlink.Wireguard{LinkAttrs: attrs})
	switch {
	case errors.Is(err, unix.EOPNOTSUPP):
		return fmt.Errorf("cannot create interface %s: %w", l.name, ErrNoKernel)
	case errors.Is(err, unix.EEXIST):
		return foreignError(l.name)
	case err != nil:
		return l.wrapError("cannot create the interface", err)
	}
	if l.link, err = netlink.LinkByName(l.name); err != nil {
		return l.wrapError("cannot find the interface after creating it", err)
	}
	if err := netlink.LinkSetAlias(l.link, alias); err != nil {
		l.delete()
		return l.wrapError("cannot set its alias", err)
	}
	// delete compares this with the kernel's value.
	l.link.Attrs().Alias = alias
	return nil
}

// delete removes the interface, unless another one has taken its place.
func (l *systemLink) delete() error {
	current, err := netlink.LinkByIndex(l.link.Attrs().Index)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		return nil
	}
	if err != nil {
		return l.wrapError("cannot look up the interface", err)
	}
	if current.Type() != l.link.Type() || current.Attrs().Alias != l.link.Attrs().Alias {
		return nil
	}
	if err := netlink.LinkDel(current); err != nil && !errors.Is(err, unix.ENODEV) {
		return l.wrapError("cannot remove the interface", err)
	}
	return nil
}

// configureKernel configures the interface and brings it up. It needs an interface first,
// because wgctrl.New checks only once whether there is WireGuard, and creating the first
// interface may load the kernel module.
func configureKernel(cfg Config, l *systemLink) (*kernelTunnel, error) {
	client, err := wgctrl.New()
	if err != nil {
		return nil, l.wrapError("cannot configure the interface", err)
	}
	t := &kernelTunnel{link: l, client: client}
	key, port, mark := wgtypes.Key(cfg.PrivateKey), int(cfg.Port), 0
	err = client.ConfigureDevice(cfg.Interface, wgtypes.Config{PrivateKey: &key, ListenPort: &port, FirewallMark: &mark, ReplacePeers: true})
	if err != nil {
		err = l.wrapError("cannot configure the interface", err)
	} else {
		err = l.setUp(cfg.MTU) // opens the port
	}
	if errors.Is(err, unix.EADDRINUSE) {
		err = portTakenError(cfg.Port)
	}
	if err != nil {
		client.Close()
		return nil, err
	}
	return t, nil
}

func (t *kernelTunnel) configure(changes []wg.Change) error {
	return t.apply(wgtypes.Config{Peers: peerConfigs(changes)})
}

// peerConfigs converts changes for the kernel, as encodeChanges does for wireguard-go.
func peerConfigs(changes []wg.Change) []wgtypes.PeerConfig {
	peers := make([]wgtypes.PeerConfig, 0, len(changes))
	for _, c := range changes {
		p := wgtypes.PeerConfig{PublicKey: wgtypes.Key(c.Key), UpdateOnly: c.Remove || !isCompletePeer(c), Remove: c.Remove}
		if c.Remove {
			peers = append(peers, p)
			continue
		}
		if c.NewEndpoint && c.Endpoint.IsValid() {
			p.Endpoint = net.UDPAddrFromAddrPort(unmap(c.Endpoint))
		}
		if c.NewAllowedIPs {
			p.ReplaceAllowedIPs = true
			for _, a := range c.AllowedIPs {
				p.AllowedIPs = append(p.AllowedIPs, net.IPNet{IP: a.Addr().AsSlice(), Mask: mask(a)})
			}
		}
		if c.NewKeepalive {
			interval := time.Duration(keepaliveSeconds(c.Keepalive)) * time.Second
			p.PersistentKeepaliveInterval = &interval
		}
		peers = append(peers, p)
	}
	return peers
}

func (t *kernelTunnel) setKey(key [32]byte) error {
	k := wgtypes.Key(key)
	return t.apply(wgtypes.Config{PrivateKey: &k})
}

func (t *kernelTunnel) apply(cfg wgtypes.Config) error {
	if err := t.link.checkExists(); err != nil {
		return err
	}
	if err := t.client.ConfigureDevice(t.link.name, cfg); err != nil {
		return fmt.Errorf("cannot configure WireGuard interface %s: %w", t.link.name, err)
	}
	return nil
}

func (t *kernelTunnel) status() (deviceStatus, error) {
	if err := t.link.checkExists(); err != nil {
		return deviceStatus{}, err
	}
	d, err := t.client.Device(t.link.name)
	if err != nil {
		return deviceStatus{}, fmt.Errorf("cannot read the state of WireGuard interface %s: %w", t.link.name, err)
	}
	s := deviceStatus{port: uint16(d.ListenPort)}
	for _, p := range d.Peers {
		peer := wg.Status{
			Key: wg.Key(p.PublicKey), Handshake: p.LastHandshakeTime, Sent: p.TransmitBytes, Received: p.ReceiveBytes,
			Keepalive: p.PersistentKeepaliveInterval,
		}
		if peer.Handshake.Unix() == 0 {
			peer.Handshake = time.Time{}
		}
		if p.Endpoint != nil {
			peer.Endpoint = unmap(p.Endpoint.AddrPort())
		}
		for _, a := range p.AllowedIPs {
			if prefix, ok := prefixOf(netlink.Addr{IPNet: &a}); ok {
				peer.AllowedIPs = append(peer.AllowedIPs, prefix)
			}
		}
		s.peers = append(s.peers, peer)
	}
	sortStatus(s.peers)
	return s, nil
}

func (t *kernelTunnel) close() error { return t.client.Close() }
