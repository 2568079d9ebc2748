//go:build !linux

package harness

import (
	"errors"
	"testing"
)

// relays do nothing on this system: loopback has only one address here, and
// each POP would need one. The POPs talk directly.
type relays struct{}

func newRelays(testing.TB, *links) *relays { return &relays{} }

func (*relays) add(*POP) error { return nil }

func mountDisk(testing.TB, string) {}

func adoptOrphans() error { return nil }

func (*POP) upgradeAndFollow(testing.TB) error { return errors.New("refused") }
