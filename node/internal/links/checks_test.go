package links

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/backlog"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/rs/zerolog"
)

func TestCheckReachesItsBackendWithoutAGate(t *testing.T) {
	snap, router := linkSnapshot(), route.NewRouter(affinity.NewAddresses(0, 1))
	snap.Services[0].HTTP = "1.1"
	router.Update(snap, time.Now())
	cfg := Config{Gates: new(backlog.Gates), ConnectTimeout: func() time.Duration { return time.Second }}
	links := New(cfg, nil, router, nil, zerolog.Nop())
	links.UseProxy(roomyProxy{})
	defer links.Close()
	for id, wantGate := range map[string]bool{"ours": true, checkPrefix + "ours": false} {
		_, _, err := links.awaitBackend(id)
		if hasGate := links.gateOf(id) != nil; err != nil || hasGate != wantGate {
			t.Errorf("%q: gate %v, %v", id, hasGate, err)
		}
	}
}

// roomyProxy has enough descriptors, and serves no guests.
type roomyProxy struct{ Proxy }

func (roomyProxy) CheckDescriptors() error { return nil }
