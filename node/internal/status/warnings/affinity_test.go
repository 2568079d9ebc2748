package warnings

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route/occupancy"
)

func TestTTLIsIgnoredOnlyAtAListenerForSeveralApps(t *testing.T) {
	snap := &mesh.Snapshot{Services: []mesh.Service{{App: "db"}}}
	for listener, want := range map[DefaultListener]int{{Addr: ":8080"}: 1, {Addr: ":8080", App: "db"}: 0, {}: 0} {
		if notes := listener.IgnoredAffinity(snap, "db", api.ServicePatch{AffinityTTL: new(int64(0))}); len(notes) != want {
			t.Errorf("%+v: %q", listener, notes)
		}
	}
}

func TestServiceWithAKeyIsNotAdvisedToDropItsTTL(t *testing.T) {
	for key, isAdvised := range map[string]bool{"": true, "address": false} {
		v := &view{snap: &mesh.Snapshot{Services: []mesh.Service{{App: "web", AffinityKey: key}}, Backends: mesh.NewBackends([]mesh.Backend{{ID: "a", App: "web"}}...)}}
		v.Queues = []occupancy.Crowd{{Service: "web", Busy: "a", Idle: "b", AtBusy: 20}}
		if w := affinityQueues(v)[0]; strings.Contains(w.Text+w.Command, "--affinity-ttl 0") != isAdvised {
			t.Errorf("with the key %q: %+v", key, w)
		}
	}
}
