package upgrade_test

import (
	"net/netip"
	"path/filepath"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/node/internal/upgrade"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

func TestSuccessorKnowsTheLostBackend(t *testing.T) {
	old, successor := affinity.NewAddresses(time.Hour, 0), affinity.NewAddresses(time.Hour, 0)
	k, now := affinity.KeyOf("web", netip.MustParseAddr("192.0.2.1")), time.Now()
	old.Put(k, "b", now)
	old.SetLost(k, "a", now.Add(-time.Minute))
	f, err := upgrade.WriteBindings(filepath.Join(t.TempDir(), "routing.db"), old)
	if err != nil {
		t.Fatal(err)
	}
	if err := upgrade.ReadBindings(f, successor); err != nil {
		t.Fatal(err)
	}
	if lost, at := successor.Lost(k, now); lost != "a" || now.Sub(at) != time.Minute {
		t.Errorf("lost %q at %v", lost, at)
	}
}
