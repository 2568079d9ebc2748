package losses_test

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/status/losses"
	"github.com/edgeproxy/edgeproxy/node/internal/upgrade"
	"github.com/edgeproxy/edgeproxy/proxy"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/rs/zerolog"
)

// refused has a verdict for every backend, so they count as checked.
type refused struct{}

func (refused) Verdicts(string) []api.Verdict { return []api.Verdict{{Why: "connection refused"}} }

// backends returns five backends of the app shop, b0 to b4, of which the first few are disabled.
func backends(disabled int) []mesh.Backend {
	all := make([]mesh.Backend, 5)
	for i := range all {
		all[i] = mesh.Backend{ID: fmt.Sprint("b", i), App: "shop", Healthy: i >= disabled, Weight: 1}
	}
	return all
}

func newRouter() *route.Router {
	r := route.NewRouter(affinity.NewAddresses(0, 0))
	r.Update(&mesh.Snapshot{Backends: mesh.NewBackends(backends(0)...)}, time.Now())
	return r
}

// change returns a change of a column in these rows.
func change(id, table, column string, keys ...string) history.Change {
	c := history.Change{ID: id}
	for _, key := range keys {
		c.Rows = append(c.Rows, history.Row{Table: table, Key: crdt.TextValue(key), Existed: true, Exists: true, Cells: []history.Cell{{Column: column, New: crdt.IntValue(0)}}})
	}
	return c
}

// TestCause: a loss is a warning if changes explain at least half of it, with the command that undoes
// them. The latest changes come first.
func TestCause(t *testing.T) {
	enable := change("us:2", "backends", "healthy", "b0", "b1", "b2", "b3")
	for _, row := range enable.Rows {
		row.Cells[0].New = crdt.IntValue(1)
	}
	for name, test := range map[string]struct {
		changes []history.Change
		command string // "": no warning
	}{
		"one change":           {[]history.Change{change("us:2", "backends", "healthy", "b0", "b1", "b2", "b3"), change("us:1", "backends", "healthy", "b4")}, "edgeproxy undo us:2"},
		"two changes":          {[]history.Change{change("us:2", "backends", "healthy", "b0", "b1"), change("us:1", "backends", "healthy", "b2", "b3")}, "edgeproxy undo us:2 us:1"},
		"half of it":           {[]history.Change{change("us:1", "backends", "healthy", "b0", "b1")}, "edgeproxy undo us:1"},
		"less than half of it": {[]history.Change{change("us:1", "backends", "healthy", "b0")}, ""},
		"the service":          {[]history.Change{change("us:1", "services", "health_check", "shop")}, ""},
		"another service":      {[]history.Change{change("us:1", "services", "health_check", "mail")}, ""},
		"a harmless column":    {[]history.Change{change("us:1", "backends", "weight", "b0", "b1", "b2", "b3")}, ""},
		"other backends":       {[]history.Change{change("us:1", "backends", "healthy", "m0", "m1", "m2", "m3")}, ""},
		"one that was ended":   {[]history.Change{enable, change("us:1", "backends", "healthy", "b0", "b1", "b2", "b3")}, ""},
		"no change":            {nil, ""},
	} {
		t.Run(name, func(t *testing.T) {
			router := newRouter()
			m := losses.New(router, refused{}, func(context.Context, time.Duration) ([]history.Change, error) { return test.changes, nil })
			if again := m.Check(t.Context()); again || len(m.Warnings()) > 0 {
				t.Fatalf("%v before the loss", m.Warnings())
			}
			router.Update(&mesh.Snapshot{Backends: mesh.NewBackends(backends(4)...)}, time.Now())
			again, command := m.Check(t.Context()), ""
			for _, w := range m.Warnings() {
				if command = w.Command; w.Lost != 4 || !strings.Contains(w.Text, "4 of 5") {
					t.Errorf("%d lost: %s", w.Lost, w.Text)
				}
			}
			if command != test.command || again != (name != "one change" && name != "two changes") {
				t.Errorf("command %q, again %v; want %q", command, again, test.command)
			}
			router.Update(&mesh.Snapshot{Backends: mesh.NewBackends(backends(0)...)}, time.Now())
			if again := m.Check(t.Context()); again || len(m.Warnings()) > 0 {
				t.Errorf("%v after the backends have come back", m.Warnings())
			}
		})
	}
}

func TestDeployOfFewerBackendsIsNoLoss(t *testing.T) {
	for name, c := range map[string]struct {
		via               string
		drained, warnings int
	}{
		"a deploy": {history.ViaDeploy, 4, 0}, "another command": {history.ViaCLI, 4, 1}, "a deploy after which none serves": {history.ViaDeploy, 5, 1},
	} {
		router, all, drain := newRouter(), backends(0), change("us:1", "backend_options", "draining", "b0", "b1", "b2", "b3")
		drain.Author.Via = c.via
		for _, row := range drain.Rows {
			row.Cells[0].New = crdt.IntValue(1)
		}
		m := losses.New(router, refused{}, func(context.Context, time.Duration) ([]history.Change, error) { return []history.Change{drain}, nil })
		m.Check(t.Context())
		for i := range c.drained {
			all[i].Draining = true
		}
		router.Update(&mesh.Snapshot{Backends: mesh.NewBackends(all...)}, time.Now())
		m.Check(t.Context())
		if got := m.Warnings(); len(got) != c.warnings {
			t.Errorf("%s: %+v, want %d warnings", name, got, c.warnings)
		}
	}
}

// TestGreaterLoss: a warning stays if one more backend fails when its cause is too old to be looked
// at again. A newer cause is added.
func TestGreaterLoss(t *testing.T) {
	for want, newer := range map[string][]history.Change{
		"edgeproxy undo us:1":      nil,
		"edgeproxy undo us:2 us:1": {change("us:2", "backends", "healthy", "b4")},
	} {
		router, recent := newRouter(), []history.Change{change("us:1", "backends", "healthy", "b0", "b1", "b2", "b3")}
		m := losses.New(router, refused{}, func(context.Context, time.Duration) ([]history.Change, error) { return recent, nil })
		m.Check(t.Context())
		router.Update(&mesh.Snapshot{Backends: mesh.NewBackends(backends(4)...)}, time.Now())
		m.Check(t.Context())
		recent = newer
		router.Update(&mesh.Snapshot{Backends: mesh.NewBackends(backends(5)...)}, time.Now())
		m.Check(t.Context())
		if all := m.Warnings(); len(all) != 1 || all[0].Command != want || all[0].Lost != 5 {
			t.Errorf("%+v, want %s", all, want)
		}
	}
}

// TestBlame: a change is blamed only if undoing it would bring the backend back.
func TestBlame(t *testing.T) {
	for script, want := range map[string]string{
		"add crash":                                     "",
		"add wait weight crash":                         "",
		"add wait port crash":                           "us:2",
		"add wait port wait crash":                      "",
		"add wait port wait port crash":                 "us:3",
		"add wait port crash wait port":                 "us:3 us:2",
		"add wait check crash interval":                 "",
		"add wait crash port":                           "",
		"add wait crash disable":                        "",
		"add wait check crash":                          "us:2",
		"add wait check wait crash":                     "",
		"add wait interval crash":                       "",
		"add wait port crash disable":                   "",
		"add wait disable port":                         "us:2",
		"add wait disable remove":                       "",
		"add wait replace crash-new":                    "us:2",
		"add wait replace wait wait crash-new":          "",
		"add wait to-replica wait crash":                "",
		"add wait remove":                               "",
		"add wait delete-all":                           "us:2",
		"add service wait remove":                       "us:3",
		"add service wait remove del-service":           "",
		"add service wait to-next":                      "us:3",
		"add service wait to-next to-next2":             "us:4 us:3",
		"add add-next wait to-next disable wait to-own": "us:5",
		"add add-next wait to-next wait crash-next":     "",
		"add add-next wait to-next wait late to-next2":  "us:4",
		"add service wait crash to-next":                "",
	} {
		synctest.Test(t, func(t *testing.T) {
			s := scene{router: route.NewRouter(affinity.NewAddresses(0, 0))}
			m := losses.New(s.router, refused{}, s.history)
			for step := range strings.FieldsSeq(script) {
				s.play(step)
				m.Check(t.Context())
			}
			s.isLate = false
			m.Check(t.Context())
			got := ""
			for _, w := range m.Warnings() {
				got = strings.TrimPrefix(w.Command, "edgeproxy undo ")
			}
			if got != want {
				t.Errorf("%s: blames %q, want %q", script, got, want)
			}
		})
	}
}

// scene is an app with one backend, and its history.
type scene struct {
	router   *route.Router
	backends []mesh.Backend
	services []mesh.Service
	changes  []history.Change
	isLate   bool // the history lacks the latest change
}

func (s *scene) history(context.Context, time.Duration) ([]history.Change, error) {
	if s.isLate {
		return s.changes[1:], nil
	}
	return s.changes, nil
}

func (s *scene) play(step string) {
	c := change(fmt.Sprint("us:", len(s.changes)+1), "backends", step, "b0")
	row := &c.Rows[0]
	s.backends = slices.Clone(s.backends)
	switch step {
	case "wait":
		time.Sleep(6 * time.Second)
		return
	case "late":
		s.isLate = true
		return
	case "crash":
		s.router.Judge([]route.HealthStatus{{Backend: "b0", Down: true}}, time.Now())
		return
	case "add":
		s.backends, row.Existed, row.Cells[0].Column = backends(0)[:1], false, "port"
	case "port":
		s.backends[0].Addr = netip.AddrPortFrom(netip.IPv6Loopback(), s.backends[0].Addr.Port()+1)
	case "check", "interval":
		check, _ := mesh.ParseCheck(map[string]string{"check": "http path=/up", "interval": "tcp interval=1s"}[step])
		s.backends[0].Check, c = &check, change(c.ID, "services", "health_check", "shop")
	case "disable":
		s.backends[0].Healthy, row.Cells[0].Column = false, "healthy"
	case "delete-all":
		c.Author.Via = history.ViaSQL
		fallthrough
	case "remove":
		s.backends, row.Exists = nil, false
	case "replace":
		s.backends[0].ID, row.Exists = "b1", false
	case "to-replica":
		s.backends[0].Row, row.Exists = "b", false
	case "crash-new":
		s.router.Judge([]route.HealthStatus{{Backend: "b1", Down: true}}, time.Now())
		return
	case "service":
		s.services = []mesh.Service{{App: "shop"}}
	case "add-next":
		s.backends = append(s.backends, mesh.Backend{ID: "n0", App: "next", Healthy: true, Weight: 1})
	case "crash-next":
		s.router.Judge([]route.HealthStatus{{Backend: "n0", Down: true}}, time.Now())
		return
	case "to-next", "to-next2", "to-own":
		c = change(c.ID, "options", "value", "services/shop/send_to")
		c.Rows[0].Cells[0].New = crdt.Value{}
		if len(s.services) > 0 && s.services[0].SendTo != nil {
			c.Rows[0].Cells[0].Old = crdt.TextValue(s.services[0].SendTo.String())
		}
		if s.services = []mesh.Service{{App: "shop"}}; step != "to-own" {
			s.services[0].SendTo = mesh.Shares{{App: step[3:], Parts: mesh.AllParts}}
			c.Rows[0].Cells[0].New = crdt.TextValue(step[3:])
		}
	case "del-service":
		s.services = nil
	}
	s.changes = slices.Insert(s.changes, 0, c)
	s.router.Update(&mesh.Snapshot{Backends: mesh.NewBackends(s.backends...), Services: s.services}, time.Now())
}

// TestAnswer: the answer to a change waits for its entry in the history, but not for long.
func TestAnswer(t *testing.T) {
	for delay, warned := range map[time.Duration]bool{0: true, 500 * time.Millisecond: true, time.Minute: false} {
		synctest.Test(t, func(t *testing.T) {
			router, begin := newRouter(), time.Now()
			m := losses.New(router, refused{}, func(context.Context, time.Duration) ([]history.Change, error) {
				if time.Since(begin) < delay {
					return nil, nil
				}
				return []history.Change{change("us:1", "backends", "healthy", "b0", "b1", "b2", "b3", "b4")}, nil
			})
			m.Check(t.Context())
			router.Update(&mesh.Snapshot{Backends: mesh.NewBackends(backends(5)...)}, begin)
			texts := m.WarningsSince(t.Context(), begin)
			if took := time.Since(begin); len(texts) > 0 != warned || took > 1100*time.Millisecond {
				t.Errorf("entry after %v: %q after %v", delay, texts, took)
			}
		})
	}
}

// server has one connection to each of its backends.
type server []string

func (s *server) End(_ context.Context, _ proxy.EndReason, matches func(*proxy.Connection) bool) (ended []proxy.Connection, err error) {
	*s = slices.DeleteFunc(*s, func(id string) bool { return matches(&proxy.Connection{App: "shop", Backend: id}) })
	return nil, nil
}

// TestEndConnections: the connections to a lost backend end if the service wants it for the way in
// which the backend was lost.
func TestEndConnections(t *testing.T) {
	for setting, want := range map[mesh.EndConnections]string{
		{}:                          "b0 b1 b2 b3 b4 removed",
		{Down: true}:                "b0 b2 b3 b4 removed",
		{Drained: true}:             "b1 b2 b3 b4",
		{Down: true, Drained: true}: "b2 b3 b4",
	} {
		router := newRouter()
		router.Update(&mesh.Snapshot{Backends: mesh.NewBackends(backends(1)...), Services: []mesh.Service{{App: "shop", EndConnections: setting}}}, time.Now())
		router.Judge([]route.HealthStatus{{Backend: "b1", Down: true}}, time.Now())
		open := server{"b0", "b1", "b2", "b3", "b4", "removed"}
		again := newEnder(router, &open).End(t.Context())
		if got := strings.Join(open, " "); got != want || again != (setting != mesh.EndConnections{}) {
			t.Errorf("%v: open are %s, again %v; want %s", setting, got, again, want)
		}
	}
}

func TestConnectionsOfAMissingReplicaFollowItsRow(t *testing.T) {
	router, shop := newRouter(), mesh.Service{App: "shop", EndConnections: mesh.EndConnections{Drained: true}}
	router.Update(&mesh.Snapshot{Services: []mesh.Service{shop}, Backends: mesh.NewBackends([]mesh.Backend{
		{ID: "drained@10.0.0.1", Row: "drained", Host: "web", App: "shop", Healthy: true, Draining: true},
		{ID: "plain", App: "shop", Healthy: true},
		{ID: "web@10.0.0.1", Row: "web", Host: "web", App: "shop", Healthy: true},
	}...)}, time.Now())
	open := server{"drained@10.0.0.2", "plain@10.0.0.2", "removed@10.0.0.2", "web", "web@10.0.0.2"}
	newEnder(router, &open).End(t.Context())
	if got, want := strings.Join(open, " "), "web web@10.0.0.2"; got != want {
		t.Errorf("open are %s, want %s", got, want)
	}
}

// requestServer is a server whose connections are ordinary HTTP requests.
type requestServer struct{ server }

func (s *requestServer) End(ctx context.Context, why proxy.EndReason, matches func(*proxy.Connection) bool) ([]proxy.Connection, error) {
	return s.server.End(ctx, why, func(c *proxy.Connection) bool { return why != proxy.BackendDrained && matches(c) })
}

func TestRequestsOutlastADrainUnlessTheirBackendIsDown(t *testing.T) {
	router, all := newRouter(), backends(1)
	all[1].Draining, all[2].Draining = true, true
	shop := mesh.Service{App: "shop", EndConnections: mesh.EndConnections{Down: true, Drained: true}}
	router.Update(&mesh.Snapshot{Backends: mesh.NewBackends(all...), Services: []mesh.Service{shop}}, time.Now())
	router.Judge([]route.HealthStatus{{Backend: "b2", Down: true}, {Backend: "b3", Down: true}}, time.Now())
	open := requestServer{server{"b0", "b1", "b2", "b3", "b4", "removed"}}
	newEnder(router, &open).End(t.Context())
	if got, want := strings.Join(open.server, " "), "b0 b1 b4 removed"; got != want {
		t.Errorf("open are %s, want %s", got, want)
	}
}

func TestDrainLooksForStreamsUntilTheLastRequestEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		router, shop := newRouter(), mesh.Service{App: "shop", EndConnections: mesh.EndConnections{Drained: true}}
		router.Update(&mesh.Snapshot{Backends: mesh.NewBackends(backends(1)...), Services: []mesh.Service{shop}}, time.Now())
		ender := newEnder(router, &server{})
		ender.End(t.Context())
		time.Sleep(time.Minute)
		for _, requests := range []int64{+1, -1} {
			router.Slots.Inherit("b0", requests)
			if again := ender.End(t.Context()); again != (requests > 0) {
				t.Errorf("after %+d requests: again is %v", requests, again)
			}
		}
	})
}

// slowServer is a server during whose End the rows change.
type slowServer struct {
	server
	meanwhile func()
}

func (s *slowServer) End(ctx context.Context, why proxy.EndReason, matches func(*proxy.Connection) bool) ([]proxy.Connection, error) {
	s.meanwhile()
	return s.server.End(ctx, why, matches)
}

func TestChangeDuringEndEndsNoOtherConnections(t *testing.T) {
	other := mesh.Service{App: "db", Checks: mesh.ChecksPrimary}
	primary := backends(0)[:1]
	primary[0].Checks = mesh.ChecksPrimary
	ending := []mesh.Service{{App: "shop", EndConnections: mesh.EndConnections{Drained: true}}}
	for name, test := range map[string]struct{ before, after mesh.Snapshot }{
		"the service gets --checks primary": {
			mesh.Snapshot{Backends: mesh.NewBackends(backends(0)[:1]...), Services: []mesh.Service{other, {App: "shop"}}},
			mesh.Snapshot{Backends: mesh.NewBackends(primary...), Services: []mesh.Service{other, {App: "shop", Checks: mesh.ChecksPrimary}}},
		},
		"a backend is added": {mesh.Snapshot{Services: ending}, mesh.Snapshot{Backends: mesh.NewBackends(backends(0)...), Services: ending}},
	} {
		router := route.NewRouter(affinity.NewAddresses(0, 0))
		router.Update(&test.before, time.Now())
		open := slowServer{server{"b0"}, func() {
			router.Update(&test.after, time.Now())
			router.Judge([]route.HealthStatus{{Backend: "b0"}}, time.Now())
		}}
		if again := newEnder(router, &open).End(t.Context()); len(open.server) == 0 || !again {
			t.Errorf("%s: open are %q, again %v; want b0, true", name, open.server, again)
		}
	}
}

func newEnder(router *route.Router, s losses.Server) *losses.Ender {
	return losses.NewEnder(router, s, new(upgrade.DrainingProcesses), zerolog.Nop())
}

func TestMoveToAnotherAppIsALoss(t *testing.T) {
	router, recent := newRouter(), []history.Change{change("us:1", "backends", "app", "b0", "b1", "b3", "b4")}
	m := losses.New(router, refused{}, func(context.Context, time.Duration) ([]history.Change, error) { return recent, nil })
	m.Check(t.Context())
	moved := backends(0)
	for _, i := range []int{0, 1, 3, 4} {
		moved[i].App = "mail"
	}
	router.Update(&mesh.Snapshot{Backends: mesh.NewBackends(moved...)}, time.Now())
	m.Check(t.Context())
	if all := m.Warnings(); len(all) != 1 || all[0].App != "shop" || all[0].Lost != 4 {
		t.Errorf("%+v, want 4 lost backends of shop", all)
	}
}
