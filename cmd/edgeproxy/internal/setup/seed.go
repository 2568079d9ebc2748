package setup

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/internal/netx"
	"github.com/edgeproxy/edgeproxy/internal/sys"
)

// seedTimeout is the time limit for an answer on each port of the other POP.
const seedTimeout = 5 * time.Second

// CheckSeed returns an error unless the POP answers on its ports by TCP and UDP, and accepts this machine's
// secret. The error names every port that does not answer. It is ErrNameTaken if the mesh has a POP of this
// machine's name. The gossip address of this machine must be free.
func (m *Machine) CheckSeed(ctx context.Context, s Seed) error {
	key, err := identity.ParseKey(string(m.Config.ClusterKey))
	if err != nil {
		return err
	}
	bind, err := listenAddr(m.Config.GossipAddr)
	if err != nil {
		return err
	}
	addr, err := resolve(ctx, s.Host)
	if err != nil {
		return err
	}
	seed, advertise := netip.AddrPortFrom(addr, s.GossipPort), netip.AddrPortFrom(m.advertised(ctx, bind.Addr()), bind.Port())
	errs := []error{checkTCP(ctx, seed), checkSync(ctx, netip.AddrPortFrom(addr, s.SyncPort), key)}
	if errors.Is(errs[1], errSecret) {
		return errs[1] // it would not answer by UDP either
	}
	if errs[0] == nil && !m.behindNAT { // the answer by UDP goes to the advertised address
		errs = append(errs, checkUDP(ctx, seed, bind, advertise, key))
	}
	if errs[0] != nil && netx.IsPrivate(addr) && !addr.IsLoopback() {
		errs = append(errs, fmt.Errorf("%s is a private address: if that machine is in another network, set advertise_addr to its public address in its %s, restart its POP, and get a new token with \"edgeproxy init\"", addr, DefaultFile))
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return m.checkName(seed, bind, advertise, key)
}

// advertised returns the address that the POP advertises if its gossip is bound to bound.
func (m *Machine) advertised(ctx context.Context, bound netip.Addr) netip.Addr {
	switch {
	case m.Config.AdvertiseAddr.IsValid():
		return m.Config.AdvertiseAddr
	case !bound.IsUnspecified():
		return bound
	case !netx.DependsOnSeeds():
		return netx.GuessHost(nil)
	}
	var seeds []netip.Addr
	for _, seed := range m.Config.Join {
		if host, _, err := net.SplitHostPort(seed); err == nil {
			seed = host
		}
		if addr, err := resolve(ctx, seed); err == nil {
			seeds = append(seeds, addr)
		}
	}
	return netx.GuessHost(seeds)
}

// errSecret is returned if the other POP has another secret than the token.
var errSecret = errors.New("does not accept the secret of this token: to print a new join token, run \"edgeproxy init\" on a POP of the mesh; it changes nothing there")

func resolve(ctx context.Context, host string) (netip.Addr, error) {
	if a, err := netip.ParseAddr(host); err == nil {
		return a, nil
	}
	ctx, cancel := context.WithTimeout(ctx, netx.LookupTimeout)
	defer cancel()
	addrs, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return netip.Addr{}, fmt.Errorf("cannot resolve the POP named in the join token: %w; check its DNS record", err)
	}
	return addrs[0].Unmap(), nil
}

func dial(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
	d := net.Dialer{Timeout: seedTimeout, ControlContext: sys.LimitSegments} // the path may drop large packets
	c, err := d.DialContext(sys.WithSmallSegments(ctx), "tcp", addr.String())
	if err != nil {
		return nil, noAnswer(addr, "TCP", err)
	}
	return c, nil
}

func noAnswer(addr netip.AddrPort, network string, err error) error {
	return fmt.Errorf("%s does not answer over %s: open %s port %d in that machine's firewall, and check that edgeproxy runs there (%w)",
		addr, network, network, addr.Port(), err)
}

func checkTCP(ctx context.Context, addr netip.AddrPort) error {
	c, err := dial(ctx, addr)
	if err != nil {
		return err
	}
	return c.Close()
}

// checkSync returns an error unless the POP answers and has the mesh's secret.
func checkSync(ctx context.Context, addr netip.AddrPort, key identity.Key) error {
	conn, err := dial(ctx, addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	dir, err := os.MkdirTemp("", "edgeproxy")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	node, _, err := identity.LoadNode(filepath.Join(dir, "key")) // for this connection only
	if err != nil {
		return err
	}
	creds, err := identity.NewCredentials("join", node, identity.NewKeyring(key)) // POPs log no warning for this name
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, seedTimeout)
	defer cancel()
	if err := tls.Client(conn, creds.ClientTLS("")).HandshakeContext(ctx); err != nil {
		if errors.Is(identity.Explain(err), identity.ErrNoCommonKey) {
			return fmt.Errorf("%s answers, but %w", addr.Addr(), errSecret)
		}
		return fmt.Errorf("%s is not a POP of this mesh: %w", addr, identity.Explain(err))
	}
	return nil
}

func checkUDP(ctx context.Context, addr, bind, advertise netip.AddrPort, key identity.Key) error {
	ctx, cancel := context.WithTimeout(ctx, seedTimeout)
	defer cancel()
	err := ping(ctx, addr, probeConfig(bind, advertise, key))
	if err != nil {
		return fmt.Errorf("%s answers over TCP, but not over UDP: open UDP port %d in the firewalls of both machines, and check that %s is this machine's address; if this machine is behind NAT and you cannot open a port, give --behind-nat (%w)",
			addr, addr.Port(), advertise.Addr(), err)
	}
	return nil
}
