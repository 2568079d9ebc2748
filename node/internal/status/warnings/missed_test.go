package warnings

import (
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

func TestMissedBackendRaisesNoAlarmByItself(t *testing.T) {
	for _, c := range []struct{ outage, path, want string }{
		{"", "", ""}, {"", "/cart", advice}, {"clients-fail", "", risk}, {"backend-fails", "/cart", risk},
	} {
		us, _ := twoPOPs()
		causes["check-misses-failures"](us)
		us.facts.Missed[0].Check.Path = "/health?token=secret"
		if us.facts.Missed[0].Page.Path = c.path; c.outage != "" {
			causes[c.outage](us)
		}
		got := ""
		for _, w := range us.list() {
			if w.Help == "check-misses-failures" {
				got = w.Severity
			}
			if strings.Contains(w.Text, "secret") {
				t.Errorf("an alert would have the query of the check: %+v", w)
			}
			if strings.Contains(w.Text+w.PathlessCommand, "/cart") || strings.Contains(w.Command, "/cart") && w.PathlessCommand == "" {
				t.Errorf("an alert would have the path: %+v", w)
			}
		}
		if got != c.want {
			t.Errorf("%+v: the severity is %q", c, got)
		}
	}
}

func TestAvoidedBackendIsNamedWithItsKinds(t *testing.T) {
	for want, isLasting := range map[string]bool{risk: true, advice: false} {
		us, _ := twoPOPs()
		causes["retry-hides-failures"](us)
		us.facts.Avoided[0].IsLasting = isLasting
		isRight := func(w api.Warning) bool {
			return w.Severity == want && strings.Contains(w.Text, "(PUT /secret%E2%80%AE)") && strings.Contains(w.PathlessText, "(PUT)")
		}
		if all := us.list(); !slices.ContainsFunc(all, isRight) {
			t.Errorf("no %s names the kind: %+v", want, all)
		}
	}
}

func TestProposedCheck(t *testing.T) {
	snap := &mesh.Snapshot{Services: []mesh.Service{{App: "web", HTTP: "1.1", SNI: []string{"shop.test"}}}, NamedBy: map[string]string{"blue": "web"}}
	for _, c := range []struct {
		backend    mesh.Backend
		host, want string
	}{
		{mesh.Backend{App: "web"}, "shop.test", "service set web --health-check 'http path=/cart status=200-499'"},
		{mesh.Backend{App: "blue"}, "api.test", "service set web --health-check 'http path=/cart status=200-499 host=api.test'"},
		{mesh.Backend{ID: "a", App: "web", Check: &mesh.DefaultCheck}, "", "backend set a --health-check 'http path=/cart status=200-499'"},
		{mesh.Backend{ID: "a b", App: "target"}, "", "backend set 'a b' --health-check 'http path=/cart status=200-499'"},
	} {
		m := monitor.Missed{Backend: &c.backend, Check: mesh.DefaultCheck}
		if got := checkCommand(snap, m, outcome.FailedPage{Host: c.host, Path: "/cart"}); got != "edgeproxy "+c.want {
			t.Errorf("%s, want %s", got, c.want)
		}
	}
}

func TestRetryIsNotAdvisedForSessions(t *testing.T) {
	for option, value := range map[string]string{"compress": "on", "affinity_cookie": "on", "affinity_key": "query:room"} {
		us, _ := twoPOPs()
		us.addService("web", ":80", "http", "1.1", option, value)
		causes["check-misses-failures"](us)
		isAdvised := slices.ContainsFunc(us.list(), func(w api.Warning) bool { return strings.Contains(w.Text, "so does --retry") })
		if want := option == "compress"; isAdvised != want {
			t.Errorf("with %s, --retry is advised: %t", option, isAdvised)
		}
	}
}
