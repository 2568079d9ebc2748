package replication

import (
	"slices"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// longDrain gives clients time to finish during an upgrade, even if the machine stalls.
const longDrain = "EDGEPROXY_DRAIN_SECS=30"

// TestScenarios plays each scenario: in network namespaces if all tests run, else on loopback.
// It skips a scenario if that network cannot simulate its faults, and logs the reason.
func TestScenarios(t *testing.T) {
	needs.Declare(t)
	for _, c := range harness.Scenarios(t, "*") {
		t.Run(c.Name, func(t *testing.T) {
			if !slices.Contains([]string{"failover", "join", "seed"}, c.Name) {
				needs.Check(t, needs.Time)
			}
			needs.Declare(t)
			seed := harness.SeedOf(t)
			c.Play(t, newSubstrate(t, seed, c.Needs("disk")), seed)
		})
	}
}

// TestScenariosVariant plays each scenario on loopback, within the times that it names.
func TestScenariosVariant(t *testing.T) {
	needs.Declare(t, needs.Variant)
	for _, c := range harness.Scenarios(t, "*") {
		t.Run(c.Name, func(t *testing.T) {
			needs.Declare(t, needs.Machine)
			seed := harness.SeedOf(t)
			c.Play(t, harness.NewLoopback(t, seed, c.Needs("disk")), seed)
		})
	}
}

// newLoopback gives each POP a disk of its own if that is wanted and possible.
func newLoopback(t testing.TB, seed uint64, disks bool) *harness.Loopback {
	on := harness.NewLoopback(t, seed, disks && new(harness.Processes).Refuses("disk") == "")
	on.Env = []string{harness.LongConnectTimeout, longDrain}
	return on
}
