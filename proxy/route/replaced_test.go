package route

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

var webRow = mesh.Backend{ID: "web", App: "web", Region: "eu", Host: "web", Spread: true, Healthy: true, Weight: 1, SoftLimit: 1}

func webReplica(n int) mesh.Backend {
	b, ip := webRow, fmt.Sprint("10.0.0.", n)
	b.Row, b.ID, b.Addr = "web", "web@"+ip, netip.MustParseAddrPort(ip+":80")
	return b
}

func withoutReplicas(row mesh.Backend) *mesh.Snapshot {
	snap := snapshot("eu")
	snap.Left = []mesh.Backend{row}
	return snap
}

func (r *Router) expectWaiting(t *testing.T, q Query, now time.Time, want bool) {
	t.Helper()
	if r.MayWait(q, now) != want || r.WorthWaiting(q, Only{}, now) != want {
		t.Errorf("app %q after %v: want waiting %v", q.App, now.Sub(noon), want)
	}
}

func TestClientWaitsForARowWithoutReplicas(t *testing.T) {
	replica, drained := webReplica(1), webRow
	drained.Draining = true
	for name, c := range map[string]struct {
		past  func(*Router)
		waits time.Duration
	}{
		"never worked": {func(*Router) {}, 0},
		"passing":      {func(r *Router) { r.judge(noon.Add(-time.Hour), false, replica.ID) }, time.Minute},
		"unchecked":    {func(r *Router) { r.served(t, webClient) }, time.Minute},
		"upgraded":     {func(r *Router) { r.AssumeWorked(noon.Add(-15 * time.Second)) }, 45 * time.Second},
		"checks turned off": {func(r *Router) {
			r.Judge([]HealthStatus{{Backend: replica.ID, Unknown: true}}, noon.Add(-time.Hour))
			r.served(t, webClient)
		}, time.Minute},
		"down": {func(r *Router) {
			r.judge(noon.Add(-time.Hour), false, replica.ID)
			r.judge(noon.Add(-40*time.Second), true, replica.ID)
		}, 20 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRouter(snapshot("eu", replica))
			c.past(r)
			r.Update(withoutReplicas(webRow), noon)
			r.expectWaiting(t, webClient, noon.Add(c.waits-time.Second), c.waits > 0)
			r.expectWaiting(t, webClient, noon.Add(c.waits), false)
			r.expectWaiting(t, Query{NoListener: true}, noon, c.waits > 0)
			r.expectWaiting(t, Query{App: "other"}, noon, false)
			r.Update(withoutReplicas(drained), noon)
			r.expectWaiting(t, webClient, noon, false)
		})
	}
}

func TestClientWaitsForANameThatHasLostItsAddress(t *testing.T) {
	unresolved := webRow
	unresolved.Spread = false
	resolved := unresolved
	resolved.Addr = netip.MustParseAddrPort("10.0.0.1:80")
	for _, downFor := range []time.Duration{0, 40 * time.Second} {
		r := newRouter(snapshot("eu", resolved))
		r.judge(noon.Add(-time.Hour), false, "web")
		r.judge(noon.Add(-downFor), downFor > 0, "web")
		r.Update(withoutReplicas(unresolved), noon)
		r.expectWaiting(t, webClient, noon.Add(time.Minute-downFor-time.Second), true)
		r.expectWaiting(t, webClient, noon.Add(time.Minute-downFor), false)
	}
}

func TestBrokenReplicasDoNotRenewTheWait(t *testing.T) {
	farRow := webRow
	farRow.Through = "region:us"
	r := newRouter(snapshot("eu", webReplica(1)))
	r.judge(noon, false, webReplica(1).ID)
	for i, b := range []mesh.Backend{webReplica(2), farRow, webReplica(3), webReplica(4), farRow} {
		now := noon.Add(time.Duration(i) * 20 * time.Second)
		r.Update(snapshot("eu", b), now)
		r.judge(now, true, b.ID)
		r.expectWaiting(t, webClient, now, i < 3)
		r.Judge([]HealthStatus{{Backend: b.ID, Unknown: true}}, now) // its checker drops it first
	}
}
