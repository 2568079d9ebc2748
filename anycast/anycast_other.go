//go:build !linux

package anycast

import (
	"errors"
	"net/netip"
)

// Announcer announces anycast addresses of this machine.
type Announcer struct{}

// Open returns an error: only Linux has addresses with a lifetime.
func Open([]netip.Addr) (*Announcer, error) {
	return nil, errors.New("anycast works on Linux only")
}

// Announce does nothing.
func (*Announcer) Announce() error { return nil }

// Announced returns false.
func (*Announcer) Announced() bool { return false }

// Withdraw does nothing.
func (*Announcer) Withdraw() error { return nil }
