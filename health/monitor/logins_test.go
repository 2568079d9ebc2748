package monitor_test

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
)

// startLoginTrials makes far a backend of the app sso. The result waits, and then checks how many routes admit everyone.
func (s *shop) startLoginTrials(routes string) (expect func(after time.Duration, admitting int)) {
	s.change(func(snap *mesh.Snapshot) {
		meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) { all[0].App = "sso" })
	})
	s.route(routes)
	var trials monitor.LoginTrials
	s.running.Go(func() { trials.Run(s.t.Context(), s.prober) })
	return func(after time.Duration, admitting int) {
		s.t.Helper()
		time.Sleep(after)
		if all := trials.Admitting(); len(all) != admitting {
			s.t.Errorf("these admit everyone: %v, want %d", all, admitting)
		}
	}
}

func TestLoginServerIsAskedWithoutCredentials(t *testing.T) {
	const soon, later = 5 * time.Second, 70 * time.Second
	inShop(t, "once for each value", func(s *shop) {
		s.far.set(byPath("/ping", status(200), redirect("/ping")))
		expect := s.startLoginTrials("/ forward_auth=sso/check")
		expect(later, 0)
		s.route("/ forward_auth=sso/check max_body=1MB\n/open forward_auth=off")
		expect(later, 0)
		s.expectChecks(0, 1)
		s.route("/ forward_auth=sso/ping")
		expect(soon, 1)
		s.route("/ forward_auth=sso/check")
		expect(soon, 0)
		s.expectChecks(0, 2)
	})
	inShop(t, "about the route, past its other guards", func(s *shop) {
		s.startLoginTrials("www.shop.test/admin allow=DE forward_auth=sso/check?group=a")(soon, 1)
		r := s.far.takeChecks()[0]
		got := r.RequestURI
		for _, name := range []string{"For", "Method", "Proto", "Host", "Uri"} {
			got += " " + r.Header.Get("X-Forwarded-"+name)
		}
		if got != "/check?group=a 192.88.99.254 GET https www.shop.test /admin" {
			s.t.Errorf("the server got %s", got)
		}
	})
	inShop(t, "until it refuses", func(s *shop) {
		expect := s.startLoginTrials("/ forward_auth=sso/")
		for _, step := range []struct{ status, admitting int }{{0, 0}, {503, 0}, {429, 0}, {202, 1}, {0, 1}, {500, 1}, {401, 0}} {
			s.far.set(status(step.status))
			expect(later, step.admitting)
		}
	})
	inShop(t, "but not its fallback", func(s *shop) {
		s.change(func(snap *mesh.Snapshot) {
			snap.Services = append(snap.Services, mesh.Service{App: "sso", Fallback: "shop"})
		})
		s.far.set(status(0))
		s.startLoginTrials("/ forward_auth=sso/")(later, 0)
	})
}
