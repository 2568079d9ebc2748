package clustertests

import (
	"slices"
	"sync"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// removeLeftovers removes what interrupted runs have left behind, once.
var removeLeftovers = sync.OnceFunc(func() {
	harness.RemoveOldNamespaces()
	harness.RemoveOldDisks()
})

// playOn plays scenarios in containers or network namespaces, which need root. The
// test fails if they cannot be used.
func playOn(t *testing.T, kind string, files []string) {
	if kind == "lab" {
		l := harness.StartLab(t)
		playAll(t, files, 1, func(t testing.TB, _ uint64, _ []string) harness.Substrate { return harness.NewContainers(t, l) })
		t.Run("overlay", l.TestOverlay)
		t.Run("guide", l.TestGuide)
		t.Run("web", l.TestWeb)
		return
	}
	if err := harness.CheckNamespaceSupport(); err != nil {
		t.Fatal(err)
	}
	removeLeftovers()
	t.Parallel()
	playAll(t, files, scenariosAtOnce, func(t testing.TB, seed uint64, needs []string) harness.Substrate {
		return harness.NewNamespaces(t, seed, slices.Contains(needs, "disk"))
	})
}

// nemesisSubstrate returns the place where TestNemesis plays: network namespaces if
// EDGEPROXY_TEST has netns, otherwise loopback.
func nemesisSubstrate(t testing.TB, seed uint64) harness.Substrate {
	if !harness.IsKindEnabled("netns") {
		return harness.NewLoopback(t, seed, (&harness.Processes{}).Refuses("disk") == "")
	}
	if err := harness.CheckNamespaceSupport(); err != nil {
		t.Fatal(err)
	}
	removeLeftovers()
	return harness.NewNamespaces(t, seed, true)
}
