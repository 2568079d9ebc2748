package replication

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// newSubstrate returns network namespaces if all tests run, else loopback.
func newSubstrate(t testing.TB, seed uint64, disks bool) harness.Substrate {
	if !needs.All() {
		return newLoopback(t, seed, disks)
	}
	on := harness.NewNamespaces(t, seed, disks)
	on.Env = []string{harness.LongConnectTimeout, longDrain}
	return on
}
