package replication

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"syscall"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/rs/zerolog"
)

// startPool starts the membership at addr, the address of the setting gossip_addr, and returns when its
// sockets are bound. If a default port is taken, it uses a free one. The membership ends with ctx, and
// then ended receives its error.
func startPool(ctx context.Context, settings *config.Config, addr string, cfg membership.Config, log zerolog.Logger) (pool *membership.Pool, ended <-chan error, err error) {
	if cfg.Bind, err = parseBind(addr); err == nil {
		pool, ended, err = start(ctx, cfg, log)
	}
	if errors.Is(err, syscall.EADDRINUSE) && !settings.Explicit("gossip_addr") {
		cfg.Bind = netip.AddrPortFrom(cfg.Bind.Addr(), 0)
		if pool, ended, err = start(ctx, cfg, log); err == nil {
			log.Warn().Str("component", "mesh").Str("setting", "gossip_addr").Str("wanted", addr).Stringer("addr", pool.Addr()).Msg("default port is taken, listening for gossip on a free port")
		}
	}
	if err != nil {
		return nil, nil, fmt.Errorf("%s %s: %w", settings.Origin("gossip_addr"), addr, err)
	}
	return pool, ended, nil
}

func start(ctx context.Context, cfg membership.Config, log zerolog.Logger) (*membership.Pool, <-chan error, error) {
	pool, err := membership.New(cfg, log)
	if err != nil {
		return nil, nil, err
	}
	ended := make(chan error, 1)
	go func() { ended <- pool.Run(ctx) }() // read by the caller of Membership.Join
	<-pool.Started()
	if !pool.Addr().IsValid() { // the start has failed, and Run returns the reason in a moment
		return nil, nil, errors.Join(<-ended, ctx.Err())
	}
	return pool, ended, nil
}

// warnOfDefaultRegion logs a warning if the POP joins other POPs, and no region was chosen for it.
func warnOfDefaultRegion(settings *config.Config, log zerolog.Logger) {
	changedByProgram := settings.Region != settings.Text("region")
	if len(settings.Join) > 0 && !settings.Explicit("region") && !changedByProgram {
		log.Warn().Str("region", settings.Region).Str("remedy", "set region (--region, EDGEPROXY_REGION) to this machine's, such as us, eu, ap or sa, and restart the POP").
			Msg("this POP joins a mesh without a region, so it counts as one in South America")
	}
}

// parseBind parses the host:port of a setting.
func parseBind(addr string) (netip.AddrPort, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return netip.AddrPort{}, err
	}
	switch {
	case host == "":
		host = "0.0.0.0"
	case strings.EqualFold(host, "localhost"):
		host = "127.0.0.1"
	}
	return netip.ParseAddrPort(net.JoinHostPort(host, port))
}
