package monitor_test

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/route/occupancy"
)

func TestOnlyADelayedProbeShowsAQueue(t *testing.T) {
	quick, slow := status(404), delayed(3*time.Second, status(404))
	for name, c := range map[string]struct {
		busy, idle behavior
		seconds    int
		isQueue    bool
	}{
		"queue":               {slow, quick, 30, true},
		"endless queue":       {hangs, quick, 40, true},
		"burst":               {slow, quick, 8, false},
		"long polls":          {quick, quick, 90, false},
		"all pages are slow":  {slow, slow, 90, false},
		"the other one fails": {slow, status(500), 90, false},
	} {
		inShop(t, name, func(s *shop) {
			s.change(func(snap *mesh.Snapshot) {
				meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) { all[0].Region = "eu" })
			})
			s.near.set(c.busy)
			s.far.set(c.idle)
			s.router.Slots.Inherit("near", 15)
			var queues monitor.Queues
			s.running.Go(func() { queues.Run(s.t.Context(), s.prober) })
			wasListed := false
			for second := range c.seconds + 20 {
				if second < c.seconds {
					s.router.Slots.Get("near").NoteBoundWait(occupancy.BoundWait{Service: "shop", At: time.Now()})
				}
				time.Sleep(time.Second)
				wasListed = wasListed || len(queues.List()) > 0
			}
			if left, probes := queues.List(), len(s.near.takeChecks()); wasListed != c.isQueue || len(left) > 0 || probes > 4 {
				s.t.Errorf("listed: %t, after %d probes; in the end: %v", wasListed, probes, left)
			}
		})
	}
}
