//go:build !linux

package replication

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

func newSubstrate(t testing.TB, seed uint64, disks bool) harness.Substrate {
	return newLoopback(t, seed, disks)
}
