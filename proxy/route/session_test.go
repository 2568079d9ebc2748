package route

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/edgeproxy/edgeproxy/proxy/route/occupancy"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

func TestCookieCountsOnlyForBackendsThatGetNewClients(t *testing.T) {
	for name, c := range map[string]struct {
		options, down []string
		cookie        string
		counts        bool
	}{
		"own app":           {cookie: "web-2", counts: true},
		"small canary":      {options: []string{"send_to=web=99,next=1"}, cookie: "next-1", counts: true},
		"panic mode":        {down: []string{"web-1", "web-2"}, cookie: "web-2", counts: true},
		"down":              {down: []string{"web-2"}, cookie: "web-2"},
		"down with a spare": {options: []string{"fallback=next"}, down: []string{"web-1", "web-2"}, cookie: "web-2"},
		"share of 0":        {options: []string{"send_to=web=100,next=0"}, cookie: "next-1"},
		"fallback":          {options: []string{"fallback=next"}, cookie: "next-1"},
		"private canary":    {options: []string{"send_to=web=50,next=50", "next/restrict_private=1"}, cookie: "next-1"},
		"not the primary":   {options: []string{"checks=primary"}, cookie: "web-2"},
		"another app":       {cookie: "next-1"},
	} {
		t.Run(name, func(t *testing.T) {
			r := routerWith(t, "eu", c.options, "web-1", "web-2", "next-1")
			r.judge(noon, true, c.down...)
			r.load(c.cookie, 500)
			got := r.PickSession(webClient, affinity.Session{ByCookie: true, Token: affinity.CookieToken("web", c.cookie)}, noon, 1)
			if isNamed := got.Backend != nil && got.Backend.ID == c.cookie; isNamed != c.counts {
				t.Errorf("picked %+v by %s", got.Backend, got.Reason)
			}
		})
	}
}

func TestFreeStreamsOfAnotherPOPAreLoadButTakeNoSlot(t *testing.T) {
	snap := snapshot("sa", backend("a", "sa", hard(3)), backend("b", "sa", hard(3)))
	self, peer := newRouter(snap), newRouter(snap)
	peer.Slots.Get("a").AddStreams(occupancy.Streams{Free: 50})
	report, _ := peer.Report(new(Reporter), noon)
	report.POP, report.Seq = "peer", 1
	self.Learn(report, noon)
	for i, want := range []string{"b", "b", "b", "a", "a", "a"} {
		if c := self.Pick(from("BR"), nil, noon, uint64(i)); c.Backend == nil || c.Backend.ID != want {
			t.Fatalf("pick %d is %+v, want %s", i, c.Backend, want)
		}
	}
	self.Reported(noon.Add(reports.Lifetime + time.Second))
	if _, all := self.Streams("a"); !all.IsZero() {
		t.Errorf("a silent POP still has the streams %+v", all)
	}
}
