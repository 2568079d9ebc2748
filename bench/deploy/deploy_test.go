//go:build linux && slow

package main

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestBothTargetsSwitchAndOnlyABadReleaseFailsRequests(t *testing.T) {
	needs.Declare(t, needs.Variant, needs.Root, needs.Debian("haproxy", "iproute2"))
	sites, err := measure(t.Context(), config{before: time.Second, after: 6 * time.Second, watch: 3 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range sites {
		if failed := s.failed.Load(); (failed > 0) != (s.release == "bad") || s.servedByNew.Load() == 0 {
			t.Errorf("%s, %s release: %d requests failed, and the new version served %d", s.target, s.release, failed, s.servedByNew.Load())
		}
	}
}
