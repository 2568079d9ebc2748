package web

import (
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/rs/zerolog"
)

// A site lives until its own service changes, but its targets and the headers that it removes depend on other services.
func TestSiteThatOutlivesChangesEqualsANewOne(t *testing.T) {
	needs.Slow(t, needs.Landing)
	newServer := func() *Server {
		return NewServer(Config{Router: route.NewRouter(affinity.NewAddresses(0, 0))}, zerolog.Nop())
	}
	followed, fresh, sites := newServer(), newServer(), map[string]*Site{}
	withHeaders, closed := 0, 0
	for step := range meshtest.RandomSteps(t, 1500) {
		if step.Followed.SharesServices(followed.cfg.Router.Snapshot()) {
			continue
		}
		followed.cfg.Router.Update(step.Followed, time.Now())
		fresh.cfg.Router.Update(step.Fresh, time.Now())
		for _, service := range step.Fresh.Services {
			got, want := sites[service.App], fresh.NewSite(service)
			if got == nil || !got.service.Equal(&service) {
				got = followed.NewSite(service)
				got.InheritCache(sites[service.App])
				sites[service.App] = got
			}
			for _, app := range append(service.Routes.Targets(), "") {
				a, b := got.target(app), want.target(app)
				if a == nil {
					t.Fatalf("after %v, %s lacks the target %s", step.Writes, service.App, app)
				}
				if a.closed != b.closed || !reflect.DeepEqual(a.service, b.service) || !slices.Equal(a.currentUserHeaders(), b.currentUserHeaders()) {
					t.Fatalf("after %v, the target %q of %s is\n%s\nand in a new site\n%s", step.Writes, app, service.App, describeSite(a), describeSite(b))
				}
				withHeaders += len(a.currentUserHeaders())
				if a.closed {
					closed++
				}
			}
		}
	}
	if withHeaders == 0 || closed == 0 {
		t.Errorf("%d targets had user headers, and %d were closed", withHeaders, closed)
	}
}

func describeSite(s *Site) string {
	return fmt.Sprintf("closed %t, user headers %q, %+v", s.closed, s.currentUserHeaders(), s.service)
}
