// Package backends tests how backends are registered, checked and chosen.
package backends

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

// waitForAll waits until check has returned nil for each POP.
func waitForAll(t *testing.T, pops []*harness.POP, check func(*harness.POP) error) {
	t.Helper()
	for _, p := range pops {
		harness.Eventually(t, harness.WaitTimeout, func() error { return check(p) })
	}
}
