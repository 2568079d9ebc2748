// Package replication tests members and their keys, and that all POPs get the same rows through faults.
package replication

import (
	"fmt"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestMain(m *testing.M) { harness.MainWithoutBarrier(m) }

// numbered returns n ids, from prefix-00 on.
func numbered(prefix string, n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprintf("%s-%02d", prefix, i))
	}
	return ids
}

// waitForMember waits until all these POPs see the member with this status. "" means that they do not list it.
func waitForMember(t testing.TB, node, status string, pops ...*harness.POP) {
	t.Helper()
	for _, p := range pops {
		p.WaitFor(t, func() error { return p.CheckMember(node, status) })
	}
}

// sizeFor returns the size of a test that declares needs.Stopwatch: in its short form, its long form, or its variant.
func sizeFor(t testing.TB, short, long, variant int) int {
	if needs.IsTimed(t) {
		return variant
	}
	return harness.Rounds(short, long)
}
