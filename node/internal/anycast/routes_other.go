//go:build !linux

package anycast

import (
	"errors"
	"net/netip"
)

// LocalRoutes announces anycast addresses of this machine.
type LocalRoutes struct{}

// OpenLocalRoutes returns an error: only Linux has addresses with a lifetime.
func OpenLocalRoutes([]netip.Addr) (*LocalRoutes, error) {
	return nil, errors.New("anycast works on Linux only")
}

// Announce does nothing.
func (*LocalRoutes) Announce() error { return nil }

// Announced returns false.
func (*LocalRoutes) Announced() bool { return false }

// Withdraw does nothing.
func (*LocalRoutes) Withdraw() error { return nil }
