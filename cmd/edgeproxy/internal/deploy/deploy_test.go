package deploy

import (
	"cmp"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
)

// fakePOP is the API of a POP with one app. All its backends are on one machine.
type fakePOP struct {
	mu       sync.Mutex
	release  api.Release
	down     []string // backends that fail their checks
	isBad    bool     // all requests after the switch fail
	silent   []string // POPs whose requests are missing
	switches int

	// before is called once before the first request of each kind, such as "PUT release". It can return a status for it.
	before map[string]func(*fakePOP) int
}

func backendAt(id string, port uint16) api.ReleaseBackend {
	return api.ReleaseBackend{ID: id, Addr: "127.0.0.1:1", Port: port, POP: "eu"}
}

func (p *fakePOP) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	kind, status := r.Method+" "+path.Base(r.URL.Path), 0
	if hook := p.before[kind]; hook != nil {
		delete(p.before, kind)
		status = hook(p)
	}
	var body any = api.Error{Error: "refused"}
	if status == 0 {
		status, body = http.StatusOK, p.respond(kind, r)
	}
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // the run reports a broken response
}

func (p *fakePOP) respond(kind string, r *http.Request) any {
	switch kind {
	case "PUT release":
		var s api.Switch
		_ = json.NewDecoder(r.Body).Decode(&s) // an empty switch fails the test
		all := slices.Concat(p.release.Serving, p.release.Idle)
		p.release.Serving = where(all, func(b api.ReleaseBackend) bool { return slices.Contains(s.To, b.ID) })
		p.release.Idle = where(all, func(b api.ReleaseBackend) bool { return !slices.Contains(s.To, b.ID) })
		p.release.Switch = &api.LastSwitch{Change: "eu:2", Replaced: without(s.From, s.To)}
		if s.Back {
			p.release.Switch = nil
		}
		p.switches++
	case "POST copies":
		p.release.Idle = append(p.release.Idle, backendAt("v2", 3001))
		return api.Copies{Added: []string{"v2"}}
	case "GET backend":
		id, at := r.FormValue("id"), api.BackendAtPOP{POP: "eu", State: "up"}
		if slices.Contains(p.down, id) {
			at.State = "down"
		}
		if r.FormValue("check") == "" && slices.Contains(ids(p.release.Idle), id) {
			at.State = api.StateDraining
		}
		return api.Connections{POPs: []api.BackendAtPOP{at}}
	case "GET requests":
		sum := requestlog.Sum{Count: 100}
		if since, _ := time.ParseDuration(r.FormValue("since")); since < baselineTime && p.isBad {
			sum.Errors = sum.Count
		}
		return api.Requests{All: &sum, Silent: p.silent}
	}
	return p.release
}

// deploy runs a deploy that waits for nothing. It also returns its progress.
func (p *fakePOP) deploy(t *testing.T, cfg Config) (result Result, printed string) {
	server := httptest.NewServer(p)
	defer server.Close()
	client, err := api.Dial(server.URL, "token")
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	cfg.App, cfg.Watch = "web", time.Millisecond
	result = Run(t.Context(), client, cfg, func(line string) { printed += line + "\n" })
	t.Log(printed)
	return result, printed
}

func TestRunWithoutNamesWarnsIfNoServingBackendWorks(t *testing.T) {
	release := api.Release{Serving: []api.ReleaseBackend{backendAt("a", 3000), backendAt("b", 3000)}}
	for _, down := range [][]string{{"a"}, {"a", "b"}} {
		_, printed := (&fakePOP{release: release, down: down}).deploy(t, Config{})
		if warns := strings.Contains(printed, "no serving backend works (a at POP eu: down)"); warns != (len(down) == 2) {
			t.Errorf("%v are down, and it prints %q", down, printed)
		}
	}
}

// A wrong outcome lets a pipeline stop the version that serves.
func TestOutcomeAfterRacesAndKilledRuns(t *testing.T) {
	v1, v2, late := backendAt("v1", 3000), backendAt("v2", 3001), backendAt("v1-late", 3000)
	expired := api.ReleaseBackend{ID: "v2-gone", Addr: "10.0.0.9:3001", Port: 3001, Expired: true}
	backends := func(all ...api.ReleaseBackend) []api.ReleaseBackend { return all }
	type hooks = map[string]func(*fakePOP) int
	atPort, switched := Config{Port: 3001}, &api.LastSwitch{Change: "eu:1", Age: 60_000, Replaced: []string{"v1"}}
	for _, c := range []struct {
		name     string
		cfg      Config
		pop      *fakePOP
		want     Outcome
		serving  []string
		switches int
	}{
		{"another run adds the same copy", atPort, &fakePOP{release: api.Release{Serving: backends(v1)},
			before: hooks{"POST copies": func(p *fakePOP) int { p.release.Idle = backends(v2); return http.StatusConflict }}},
			Released, []string{"v2"}, 1},
		{"another run switches to the copy of a failed one", atPort, &fakePOP{release: api.Release{Serving: backends(v1)}, down: []string{"v2"},
			before: hooks{"DELETE copies": func(*fakePOP) int { return http.StatusConflict }}},
			Unfinished, []string{"v1"}, 0},
		{"a new backend is missing", Config{Patterns: []string{"v2*"}}, &fakePOP{release: api.Release{Serving: backends(v1, late, v2)}},
			NotSwitched, []string{"v1", "v1-late", "v2"}, 0},
		{"a new backend is missing, and only the other new one works", Config{Patterns: []string{"v2*"}},
			&fakePOP{release: api.Release{Serving: backends(v1, late, v2)}, down: []string{"v1", "v1-late"}},
			Unfinished, []string{"v1", "v1-late", "v2"}, 0},
		{"an old backend registers during the watch", atPort, &fakePOP{release: api.Release{Serving: backends(v1), Idle: backends(v2)},
			before: hooks{"GET requests": func(p *fakePOP) int { p.release.Serving = backends(v2, late); return 0 }}},
			Unfinished, []string{"v2", "v1-late"}, 1},
		{"a POP misses the watch", atPort, &fakePOP{release: api.Release{Serving: backends(v1), Idle: backends(v2)}, silent: []string{"us"}},
			Unfinished, []string{"v2"}, 1},
		{"the response to the switch is lost", atPort, &fakePOP{release: api.Release{Serving: backends(v1), Idle: backends(v2)},
			before: hooks{"PUT release": func(*fakePOP) int { return http.StatusServiceUnavailable }}},
			Unfinished, []string{"v1"}, 0},
		{"the first switch back fails", atPort, &fakePOP{release: api.Release{Serving: backends(v2), Idle: backends(v1), Switch: switched}, isBad: true,
			before: hooks{"PUT release": func(*fakePOP) int { return http.StatusServiceUnavailable }}},
			TakenBack, []string{"v1"}, 1},
		{"one new backend has expired after a kill", atPort, &fakePOP{release: api.Release{Serving: backends(v2, expired), Idle: backends(v1), Switch: switched}},
			Released, []string{"v2", "v2-gone"}, 0},
		{"all new backends are gone after a kill", atPort, &fakePOP{release: api.Release{Idle: backends(v1), Switch: switched}},
			TakenBack, []string{"v1"}, 1},
		{"a bad release has no way back", atPort,
			&fakePOP{release: api.Release{Serving: backends(v2), Idle: backends(v1), Switch: switched}, isBad: true, down: []string{"v1"}},
			Unfinished, []string{"v2"}, 0},
		{"a site fails after its deploy has finished, and needs the next one", Config{},
			&fakePOP{release: api.Release{Serving: backends(v2), Idle: backends(v1), Switch: switched}, isBad: true, down: []string{"v1"}},
			Released, []string{"v2"}, 0},
		{"nothing is left to finish", Config{}, &fakePOP{release: api.Release{Serving: backends(v1), Idle: backends(v2)}},
			Unchanged, []string{"v1"}, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			got, _ := c.pop.deploy(t, c.cfg)
			if got.Outcome != c.want || !slices.Equal(ids(got.Serving), c.serving) || c.pop.switches != c.switches {
				t.Errorf("%s (%s) after %d switches, and %v serve; want %s after %d, and %v",
					got.Outcome, cmp.Or(got.Reason, "no reason"), c.pop.switches, ids(got.Serving), c.want, c.switches, c.serving)
			}
		})
	}
}
