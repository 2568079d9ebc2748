package monitor_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/rs/zerolog"
)

type noPOPs struct{}

func (noPOPs) POPs() *poplist.List { return new(poplist.List) }

// TestNewProcessGivesPOPsTimeToAnswer: the POP live answers after a second. The POP dead was silent before the upgrade,
// and the POP dying and the region ap have been since.
func TestNewProcessGivesPOPsTimeToAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var backends []mesh.Backend
		add := func(id, way string, checks mesh.CheckPolicy) {
			backends = append(backends, mesh.Backend{ID: id, App: id, At: way, Through: way, Healthy: true, Checks: checks})
		}
		add("ap", "region:ap", "")
		add("dead", "dead", "")
		add("dying", "dying", "")
		add("live", "live", "")
		add("primary", "live", mesh.ChecksPrimary)
		p := &pop{self: mesh.POP{Node: "eu"}, router: route.NewRouter(affinity.NewAddresses(0, 0)), watched: map[string]api.HealthState{}}
		p.monitor = monitor.New(monitor.Config{Self: p.self, POPs: noPOPs{}}, p.router, p, p, zerolog.Nop())
		p.monitor.InheritSilentWays([]string{"dead"})
		p.useBackends(backends...)
		p.monitor.Inherit([]string{"primary"}, time.Now())
		go p.monitor.Run(t.Context())

		expectState := func(down, silent, primary string) {
			t.Helper()
			synctest.Wait()
			var warned []string
			for name, app := range p.monitor.Apps(time.Now()) {
				if len(app.Down) > 0 {
					warned = append(warned, name)
				}
			}
			if slices.Sort(warned); strings.Join(p.router.Down(), " ") != down || strings.Join(warned, " ") != down {
				t.Errorf("down are %q, for warnings %q; want %q", p.router.Down(), warned, down)
			}
			if got := strings.Join(p.monitor.SilentWays(time.Now()), " "); got != silent {
				t.Errorf("a successor would take %q for silent, want %q", got, silent)
			}
			if got := p.router.Primary("primary"); got != primary {
				t.Errorf("the primary is %q, want %q", got, primary)
			}
		}
		time.Sleep(time.Second)
		expectState("dead", "dead", "")

		p.monitor.MergeRemote("live", gossip.Load{Life: 1, Seq: 1, Whole: true, Verdicts: map[string]gossip.LoadVerdict{"primary": {Up: true}}}, time.Now())
		p.monitor.SetMembers([]mesh.POP{{Node: "live"}})
		expectState("dead", "dead", "primary")

		time.Sleep(poplist.AnswerTime)
		expectState("ap dead dying", "dead dying region:ap", "primary")
	})
}
