package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/node/internal/dns"
	"github.com/edgeproxy/edgeproxy/node/internal/upgrade"
)

// openDNS opens the sockets. It uses inherited ones if they have the configured address,
// and opens new ones otherwise.
func (s *socketSet) openDNS(ctx context.Context, cfg *config.Config) error {
	streams, err := s.inherited.Listeners(upgrade.SocketDNS)
	if err != nil {
		return err
	}
	packets, err := s.inherited.Packets(upgrade.SocketDNSUDP)
	if err != nil {
		return err
	}
	passed := &dns.Sockets{UDP: packets}
	for _, ln := range streams {
		passed.TCP = append(passed.TCP, ln)
	}
	if len(streams) > 0 && len(packets) > 0 {
		held := streams[0].Addr().String()
		if s.isActivated(upgrade.SocketDNS) || cfg.DNSListen() != "" && s.previous.Addr("dns_addr", cfg.DNSListen()) == held {
			s.DNS = passed
			s.DNS.AddAnycast(ctx, cfg.DNSListen(), cfg.Anycast, s.log)
			return nil
		}
		s.log.Info().Str("setting", "dns_addr").Str("from", held).Str("to", cfg.DNSListen()).Msg("listen address changed with the upgrade")
		s.Unserved = append(s.Unserved, upgrade.SocketDNS, upgrade.SocketDNSUDP)
	}
	if (len(streams) > 0) != (len(packets) > 0) {
		state := "DNS is off"
		if cfg.DNSListen() != "" {
			state = "DNS listens at dns_addr"
		}
		s.log.Warn().Int("tcp", len(streams)).Int("udp", len(packets)).
			Msg("ignoring an inherited DNS socket, " + state + ": systemd must pass both a TCP socket (FileDescriptorName=" + upgrade.SocketDNS + ") and a UDP socket (FileDescriptorName=" + upgrade.SocketDNSUDP + ")")
	}
	passed.Close()
	if cfg.DNSListen() == "" {
		return nil
	}
	s.DNS, err = dns.Listen(ctx, cfg.DNSListen(), s.log)
	if errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("%s %s: the address is in use, by UDP or TCP: stop the program that listens there (ss -lntup shows it) or choose another port", dnsOrigin(cfg), cfg.DNSListen())
	}
	if errors.Is(err, syscall.EACCES) {
		return fmt.Errorf("%s %s: %w: a port below 1024 needs root or the capability CAP_NET_BIND_SERVICE", dnsOrigin(cfg), cfg.DNSListen(), syscall.EACCES)
	}
	if err != nil {
		return fmt.Errorf("%s %s: %w", dnsOrigin(cfg), cfg.DNSListen(), err)
	}
	s.DNS.AddAnycast(ctx, cfg.DNSListen(), cfg.Anycast, s.log)
	if host, _, _ := net.SplitHostPort(cfg.DNSListen()); len(cfg.PublicZones) > 0 && (host == "localhost" || strings.HasPrefix(host, "127.") || host == "::1") {
		s.log.Warn().Str("dns_addr", cfg.DNSListen()).Msg("DNS listens on loopback only, so other machines cannot query the public zone: set dns_addr to :53")
	}
	return nil
}

// dnsOrigin names the setting that the address of the DNS server comes from.
func dnsOrigin(cfg *config.Config) string {
	if cfg.DNSAddr == "" {
		return cfg.Origin("public_zone") + ", DNS on"
	}
	return cfg.Origin("dns_addr")
}
