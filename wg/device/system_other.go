//go:build !linux

package device

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/rs/zerolog"
)

func openKernel(Config, zerolog.Logger, func(error)) (tunnel, network, error) {
	return nil, nil, fmt.Errorf("WireGuard in the kernel %w", ErrUnsupported)
}

func openTUN(Config, zerolog.Logger, func(error)) (tunnel, network, error) {
	return nil, nil, fmt.Errorf("WireGuard on a TUN interface %w", ErrUnsupported)
}

// UnderlayMTU returns 0: only Linux reports the MTU of a route.
func UnderlayMTU([]netip.Addr, string) int { return 0 }

const socketDir = ""

// uapiSocket is the socket for wg(8), which exists on Linux only.
type uapiSocket struct{}

func openUAPISocket(string, string, func(net.Conn)) (*uapiSocket, error) {
	return nil, errors.New("the control socket for the wg command needs Linux")
}

func (*uapiSocket) close() error { return nil }
