//go:build !linux

package clustertests

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

func playOn(t *testing.T, kind string, _ []string) {
	t.Fatalf("EDGEPROXY_TEST=%s needs Linux", kind)
}

func nemesisSubstrate(t testing.TB, seed uint64) harness.Substrate {
	return harness.NewLoopback(t, seed, false)
}
