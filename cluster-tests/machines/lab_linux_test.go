//go:build slow

package machines

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestLabVariant runs the repository's compose file: all scenarios that containers allow, the overlay,
// the guide about Docker, and deploy/lab.sh. Its containers keep a core busy for minutes, which is too much for every run.
func TestLabVariant(t *testing.T) {
	needs.Declare(t, needs.Variant, needs.Machine, needs.Root, needs.Docker, needs.Debian("nftables"))
	l := harness.StartLab(t)
	for _, c := range harness.Scenarios(t, "*") {
		t.Run(c.Name, func(t *testing.T) { c.Play(t, harness.NewContainers(t, l), harness.SeedOf(t)) })
	}
	t.Run("overlay", l.TestOverlay)
	t.Run("guide", l.TestGuide)
	t.Run("web", l.TestWeb)
}
