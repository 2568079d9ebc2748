package effects_test

import (
	"fmt"
	"testing"

	"github.com/edgeproxy/edgeproxy/node/internal/admin/effects"
)

func TestTheRemedyForALostReplayTargetRestoresTheReplays(t *testing.T) {
	const file = `services:
  router: {http: true, mode: tcp, listen: ":8000", replay: true}
  %s
backends:
  router-1: {app: router, region: eu, addr: 192.0.2.1:80}
  acme: {app: tenants, region: eu, addr: 192.0.2.2:80}`
	const lost = "app tenants no longer gets the replays of router; to restore them: edgeproxy service set tenants "
	before := snapshotOf(t, fmt.Sprintf(file, "tenants: {replay_from: router}"))
	for service, want := range map[string]string{
		"":                         lost + "--replay-from router",
		"tenants: {private: true}": lost + "--replay-from router --private=false",
		"tenants: {replay_from: router, private: true}":   lost + "--private=false",
		"tenants: {replay_from: router, soft_limit: 200}": "",
	} {
		after := snapshotOf(t, fmt.Sprintf(file, service))
		after.OffDefault = map[string]bool{"tenants": true} // as a POP marks it
		if r := effects.Compare(effects.Change{Before: before, After: after}, pop); !matches(want, r.Notes) {
			t.Errorf("with %q: got %q, want %q", service, r.Notes, want)
		}
	}
}
