package warnings

import (
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/node/internal/status/failures"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

func TestSilentPOPIsTheCauseOfWhatItExplains(t *testing.T) {
	const heard = 1_000_000_000
	down := func(serving int, behind ...string) func(*fakePOP) {
		return func(p *fakePOP) {
			p.apps = map[string]monitor.App{"web": {Serving: serving, Down: behind, DownBehind: behind}}
		}
	}
	fail := func(app string, reason outcome.Outcome, after uint32) []failures.Failure {
		return []failures.Failure{{App: app, Reason: reason.String(), Since: heard + after}}
	}
	for name, c := range map[string]struct {
		setUp   func(*fakePOP)
		failing []failures.Failure
		want    string // the kinds with the cause
	}{
		"all down backends are behind it": {down(1, "za"), nil, "pop-does-not-answer backends-down"},
		"it was the last of its region":   {down(1, "region:af"), nil, "pop-does-not-answer backends-down"},
		"another backend is down too":     {down(0, "za", ""), fail("web", outcome.NoBackend, 600), ""},
		"clients fail at once":            {down(1), fail("web", outcome.Timeout, 9), "clients-fail pop-does-not-answer"},
		"clients of a route fail at once": {down(1), fail("site", outcome.Timeout, 9), "clients-fail pop-does-not-answer"},
		"another app fails at once":       {down(1), fail("db", outcome.Timeout, 9), ""},
		"a later release fails":           {down(1, "za"), fail("web", outcome.ServerError, 16), "pop-does-not-answer backends-down"},
		"a late visitor finds no backend": {down(0, "za"), fail("web", outcome.NoBackend, 600), "clients-fail backends-down pop-does-not-answer"},
		"its backend fails clients": {func(p *fakePOP) {
			p.findings.Backends = []failures.BackendFailure{{ID: "a", App: "web", Reason: outcome.Cut}}
		}, nil, "backend-fails pop-does-not-answer"},
	} {
		us, _ := twoPOPs()
		us.third.Alive, us.third.Failed, us.third.Region, us.lastHeard = false, true, "af", time.Unix(heard, 0)
		us.addService("site", ":80", "http", "1.1", "restrict_routes", "/ to=web")
		us.addBackend("a", "web")
		us.rows.Pops, us.failing = [][]any{{"a", "za"}}, c.failing
		c.setUp(us)
		var got []string
		for _, w := range us.list() {
			if w.Cause == "za" {
				got = append(got, w.Help)
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
