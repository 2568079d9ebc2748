package listeners

import (
	"context"
	"errors"
	"fmt"
	"net"
	"syscall"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/proxy"
	"github.com/rs/zerolog"
)

// Listen listens on the address of a setting. If the port is in use, a default port
// is replaced by a free one, so that a first try on a busy machine works. For a
// required port that is an error, because others rely on it.
func Listen(ctx context.Context, cfg *config.Config, key, addr string, required bool, log zerolog.Logger) (*net.TCPListener, error) {
	ln, err := proxy.Listen(ctx, addr)
	if err == nil {
		return ln, nil
	}
	if !errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("%s %s: %w", cfg.Origin(key), addr, err)
	}
	if required {
		return nil, fmt.Errorf("%s %s: the address is in use: stop the program that listens there (ss -ltnp shows it) or choose another port", cfg.Origin(key), addr)
	}
	host, _, _ := net.SplitHostPort(addr)
	ln, err = proxy.Listen(ctx, net.JoinHostPort(host, "0"))
	if err != nil {
		return nil, fmt.Errorf("%s: %s is in use, and listening on another port failed too: %w", key, addr, err)
	}
	log.Warn().Str("setting", key).Str("wanted", addr).Stringer("addr", ln.Addr()).Msg("default port is taken, listening on a free port")
	return ln, nil
}
