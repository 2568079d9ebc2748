package node

import (
	"context"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/internal/handover"
	"github.com/edgeproxy/edgeproxy/internal/netx"
	"github.com/edgeproxy/edgeproxy/node/internal/dns"
	"github.com/edgeproxy/edgeproxy/node/internal/listeners"
	"github.com/edgeproxy/edgeproxy/node/internal/upgrade"
	"github.com/rs/zerolog"
)

// This file opens the sockets at which a POP serves clients, its API and DNS, or inherits them from
// systemd or the process before this one.
//
//	s := newSockets(inherited, &previous, log)
//	err := s.Open(ctx, cfg)
//	defer s.Close()
//
// Package listeners opens the addresses of the services. A socketSet only has those that were inherited.

// socketSet has the sockets of a POP.
type socketSet struct {
	Clients  *net.TCPListener              // default listener; nil if it is off
	Shared   []*net.TCPListener            // inherited, with the same address as Clients
	API      *net.TCPListener              // nil before Open
	DNS      *dns.Sockets                  // nil if DNS is off
	Services map[string][]*net.TCPListener // inherited listeners of the services, by address
	Reports  []*os.File                    // inherited: draining processes report their connections there
	Unserved []string                      // names of the inherited sockets that this process does not serve

	inherited *handover.Inherited
	previous  *upgrade.State
	log       zerolog.Logger
}

// newSockets returns sockets that are not open yet. inherited has those that can be inherited, and previous is the state
// of the process before this one. Open sets in it which sockets systemd owns.
func newSockets(inherited *handover.Inherited, previous *upgrade.State, log zerolog.Logger) *socketSet {
	return &socketSet{inherited: inherited, previous: previous, log: log}
}

// Open opens the sockets for clients, the API and DNS. It uses inherited sockets if they have the configured
// address, and opens new ones otherwise. Call Close even if there is an error.
func (s *socketSet) Open(ctx context.Context, cfg *config.Config) error {
	if err := s.openClients(ctx, cfg); err != nil {
		return err
	}
	all, err := s.inherit(ctx, cfg, upgrade.SocketAPI, "api_addr", cfg.APIAddr)
	if err != nil {
		return err
	}
	s.API = all[0]
	for _, ln := range all[1:] {
		ln.Close()
		s.warnOfUnserved(upgrade.SocketAPI, "the API takes only one address")
	}
	if err := s.openDNS(ctx, cfg); err != nil {
		return err
	}
	s.Reports = s.inherited.Take(upgrade.SocketDraining)
	if s.Services, err = s.previous.ServiceListeners(s.inherited); err != nil {
		return err
	}
	for _, name := range s.inherited.Left() {
		names := []string{upgrade.SocketListen, upgrade.SocketAPI, upgrade.SocketDNS, upgrade.SocketDNSUDP}
		s.warnOfUnserved(name, "its name (FileDescriptorName in systemd) must be one of "+strings.Join(names, ", "))
	}
	return nil
}

// warnOfUnserved logs that an inherited socket is not served. systemd keeps it open, so connects still succeed.
func (s *socketSet) warnOfUnserved(name, reason string) {
	s.log.Warn().Str("socket", name).Str("reason", reason).Msg("inherited socket closed: its clients hang until you stop or correct its systemd unit")
}

// isActivated reports whether systemd owns an inherited socket, and records that for the next upgrade. Its unit then
// decides the address, and not the setting.
func (s *socketSet) isActivated(name string) bool {
	if name == upgrade.SocketListen {
		s.previous.Kept = s.previous.Kept || s.inherited.IsFromSystemd()
		return s.previous.Kept
	}
	if s.inherited.IsFromSystemd() {
		s.previous.Activated = append(s.previous.Activated, name)
	}
	return slices.Contains(s.previous.Activated, name)
}

// openClients opens the default listener, unless the setting turns it off.
func (s *socketSet) openClients(ctx context.Context, cfg *config.Config) error {
	if cfg.Listen == config.Off {
		for _, f := range s.inherited.Take(upgrade.SocketListen) {
			f.Close()
			s.Unserved = append(s.Unserved, upgrade.SocketListen)
			if s.isActivated(upgrade.SocketListen) {
				s.warnOfUnserved(upgrade.SocketListen, "listen_addr is off")
			}
		}
		s.previous.Kept = false
		return nil
	}
	all, err := s.inherit(ctx, cfg, upgrade.SocketListen, "listen_addr", cfg.Listen)
	if err != nil {
		return err
	}
	s.Clients, s.Shared = all[0], all[1:]
	return nil
}

// inherit returns the inherited listeners with this name, or a new one if
// there are none or the configured address has changed.
func (s *socketSet) inherit(ctx context.Context, cfg *config.Config, name, key, addr string) ([]*net.TCPListener, error) {
	lns, err := s.inherited.Listeners(name)
	if err != nil {
		return nil, err
	}
	if len(lns) > 0 {
		if s.isActivated(name) || s.previous.Addr(key, addr) == lns[0].Addr().String() {
			return lns, nil
		}
		s.log.Info().Str("setting", key).Str("from", lns[0].Addr().String()).Str("to", addr).Msg("listen address changed with the upgrade")
		for _, ln := range lns {
			defer ln.Close()
		}
		s.Unserved = append(s.Unserved, name)
		if name == upgrade.SocketAPI && netx.AddrsOverlap(lns[0].Addr().String(), addr) {
			if ln, err := listenBeside(ctx, lns[0], addr); err == nil { // otherwise Listen fails too, and names the remedy
				return []*net.TCPListener{ln}, nil
			}
		}
	}
	// During an upgrade the old process may hold the port of a default address. Then
	// this is an error: on a free port instead, clients would not find the service.
	ln, err := listeners.Listen(ctx, cfg, key, addr, cfg.Explicit(key) || s.inherited.Succeeds(), s.log)
	return []*net.TCPListener{ln}, err
}

// Close closes the sockets. After an orderly shutdown they are closed already.
func (s *socketSet) Close() {
	all := append([]*net.TCPListener{s.Clients, s.API}, s.Shared...)
	for _, lns := range s.Services {
		all = append(all, lns...)
	}
	for _, ln := range all {
		if ln != nil {
			_ = ln.Close()
		}
	}
	s.DNS.Close()
}
