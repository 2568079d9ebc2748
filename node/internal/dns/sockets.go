package dns

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"syscall"

	"github.com/edgeproxy/edgeproxy/internal/sys"
	"github.com/rs/zerolog"
)

// Sockets are the sockets of a DNS server, which all have the same port. nil means that DNS is off.
type Sockets struct {
	UDP []net.PacketConn
	TCP []net.Listener
}

// Listen opens the sockets at host:port. If the host means all addresses of this machine, and another
// program uses one of them, as systemd-resolved uses 127.0.0.53:53, it opens the others one by one.
// Addresses that the machine gets later are then served after the next start; see AddAnycast.
func Listen(ctx context.Context, addr string, log zerolog.Logger) (*Sockets, error) {
	ln, packet, err := bindPair(ctx, net.ListenConfig{}, addr)
	if err == nil {
		return &Sockets{UDP: []net.PacketConn{packet}, TCP: []net.Listener{ln}}, nil
	}
	host, port, _ := net.SplitHostPort(addr)
	if ip, _ := netip.ParseAddr(host); !errors.Is(err, syscall.EADDRINUSE) || host != "" && !ip.IsUnspecified() || port == "0" {
		return nil, err
	}
	local, listErr := net.InterfaceAddrs()
	if listErr != nil {
		return nil, err
	}
	s := &Sockets{}
	for _, a := range local {
		ip, ok := a.(*net.IPNet)
		if !ok || ip.IP.IsLinkLocalUnicast() || host == "0.0.0.0" && ip.IP.To4() == nil {
			continue
		}
		ln, packet, bindErr := bindPair(ctx, net.ListenConfig{}, net.JoinHostPort(ip.IP.String(), port))
		if errors.Is(bindErr, syscall.EADDRINUSE) || errors.Is(bindErr, syscall.EADDRNOTAVAIL) { // the latter for some seconds after an IPv6 address is set
			log.Info().Stringer("addr", ip.IP).Msg("cannot listen for DNS on this address, skipping it: the port is in use, or the system is still setting up the address")
			continue
		}
		if bindErr != nil {
			s.Close()
			return nil, bindErr
		}
		s.TCP, s.UDP = append(s.TCP, ln), append(s.UDP, packet)
	}
	if len(s.TCP) == 0 {
		return nil, err
	}
	return s, nil
}

// AddAnycast opens the anycast addresses, which the machine may not have yet, if listen means all addresses and Listen
// has opened them one by one.
func (s *Sockets) AddAnycast(ctx context.Context, listen string, addrs []netip.Addr, log zerolog.Logger) {
	host, port, _ := net.SplitHostPort(listen)
	if ip, _ := netip.ParseAddr(host); s == nil || port == "" || host != "" && !ip.IsUnspecified() {
		return
	}
	for _, a := range addrs {
		ln, packet, err := bindPair(ctx, net.ListenConfig{Control: sys.FreeBind}, net.JoinHostPort(a.String(), port))
		if err == nil {
			s.TCP, s.UDP = append(s.TCP, ln), append(s.UDP, packet)
		} else if !errors.Is(err, syscall.EADDRINUSE) { // by one of these sockets
			log.Warn().Err(err).Stringer("addr", a).Msg("cannot listen for DNS on the anycast address")
		}
	}
}

// maxPortTries is the maximum number of ports to try if any port will do, because a port
// can be free for TCP but not for UDP.
const maxPortTries = 16

// bindPair opens the same address for TCP and UDP.
func bindPair(ctx context.Context, lc net.ListenConfig, addr string) (ln net.Listener, packet net.PacketConn, err error) {
	for range maxPortTries {
		if ln, err = lc.Listen(ctx, "tcp", addr); err != nil {
			return nil, nil, err
		}
		if packet, err = lc.ListenPacket(ctx, "udp", ln.Addr().String()); err == nil {
			return ln, packet, nil
		}
		ln.Close()
		if _, port, _ := net.SplitHostPort(addr); port != "0" {
			break
		}
	}
	return nil, nil, err
}

// Addr returns the address, or "" if DNS is off.
func (s *Sockets) Addr() string {
	if s == nil {
		return ""
	}
	return s.TCP[0].Addr().String()
}

// Files returns copies of the sockets for the successor.
func (s *Sockets) Files() (streams, packets []*os.File, err error) {
	if s == nil {
		return nil, nil, nil
	}
	for _, ln := range s.TCP {
		f, err := sys.CopyDescriptor(ln.(*net.TCPListener))
		if err != nil {
			return streams, packets, err
		}
		streams = append(streams, f)
	}
	for _, c := range s.UDP {
		f, err := sys.CopyDescriptor(c.(*net.UDPConn))
		if err != nil {
			return streams, packets, err
		}
		packets = append(packets, f)
	}
	return streams, packets, nil
}

// Close closes the sockets. After an orderly shutdown they are closed already.
func (s *Sockets) Close() {
	if s == nil {
		return
	}
	for _, c := range s.UDP {
		_ = c.Close()
	}
	for _, ln := range s.TCP {
		_ = ln.Close()
	}
}
