package sites

import (
	"fmt"
	"maps"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

const selectRoutes = "SELECT value FROM options WHERE id = 'services/web/restrict_routes'"

// splitSite is a mesh with the site web whose POPs can be cut off.
type splitSite struct {
	*harness.Mesh
	t   *testing.T
	net *harness.Loopback
}

// startSplitSite starts a POP for each program.
func startSplitSite(t *testing.T, programs ...string) splitSite {
	s := splitSite{harness.PlanMesh(t, len(programs)), t, harness.NewLoopback(t, 1, false)}
	for i, p := range s.POPs {
		p.Program = programs[i]
		s.place(p)
	}
	s.Start(t)
	s.POPs[0].MustRun(t, "service", "add", "web", "--http", "--mode", "tcp")
	s.POPs[0].MustRun(t, "route", "set", "web", "/", "--status", "200")
	s.heal("/ status=200")
	return s
}

func (s splitSite) place(p *harness.POP) {
	s.net.Place(p)
	p.SetEnv("EDGEPROXY_TRUSTED_PROXIES", "192.0.2.1") // visitors send no PROXY header
	p.Env = append(p.Env, "EDGEPROXY_HTTP_ADDR=off", "EDGEPROXY_APP=web")
}

// split cuts the links between POPs on different sides. Without sides it restores all links.
func (s splitSite) split(sides ...int) {
	for from := range s.POPs {
		for to := range s.POPs {
			_ = s.net.Change(from, to, func(l *harness.Link) { l.Cut = sides != nil && sides[from] != sides[to] }) // it cannot fail
		}
	}
}

// heal restores all links, and waits until all POPs have the same rows and these routes.
func (s splitSite) heal(lines ...string) {
	s.t.Helper()
	want, _ := httproute.Split(strings.Join(lines, "\n"))
	s.split()
	harness.Eventually(s.t, harness.WaitTimeout, func() error {
		for i, p := range s.POPs {
			text := p.SQL(s.t, selectRoutes)
			if got, ok := httproute.Split(text); !ok || !maps.Equal(got, want) {
				return fmt.Errorf("POP %d has\n%s\nwant %q", i, text, lines)
			}
		}
		return harness.CheckEqual(s.POPs...)
	})
}

func (s splitSite) set(p *harness.POP, place, setting, value string) {
	s.t.Helper()
	body := fmt.Sprintf(`{"force": true, "change_routes": {%q: {%q: %q}}}`, place, setting, value)
	if err := p.Change("PATCH", "services/web", body); err != nil {
		s.t.Fatal(err)
	}
}

// Three POPs, one of them of the last release, make random changes in random partitions. The last change of each item holds.
func TestRandomRouteChangesSurvive(t *testing.T) {
	needs.Declare(t, needs.Time)
	s, random := startSplitSite(t, harness.Binary, harness.Binary, harness.BuildLastRelease(t)), harness.NewRand(t)
	want := map[string]string{} // a line for each item
	for round := range 12 {
		written := map[string]bool{}
		for step := range 9 {
			if step%3 == 0 {
				s.split(random.IntN(3), random.IntN(3), random.IntN(3))
			}
			n, name, place := round*9+step+1, string(rune('A'+random.IntN(2))), fmt.Sprint("/", random.IntN(3))
			c := []struct{ setting, name, value, removal string }{
				{"allow", "", fmt.Sprintf("10.%d.0.0/16", n), ""},
				{"max_body", "", fmt.Sprint(n, "KB"), ""},
				{"response_header", name, fmt.Sprint(name, ": ", n), name + ":"},
				{"user", name, fmt.Sprintf("%s:$2a$04$%053d", name, n), "-" + name},
			}[random.IntN(4)]
			item := place + c.setting + c.name
			if onAllPOPs := want[item] != "" && !written[item]; onAllPOPs && c.removal != "-A" && random.IntN(2) == 0 {
				c.value, want[item] = c.removal, ""
			} else {
				want[item] = fmt.Sprintf("%s %s=%q", place, c.setting, c.value)
			}
			written[item] = true
			p := s.POPs[random.IntN(3)]
			s.set(p, place, c.setting, c.value)
			waitUntilLaterThan(t, p, s.POPs)
		}
		lines := []string{"/ status=200"}
		for _, line := range want {
			lines = append(lines, line)
		}
		s.heal(lines...)
	}
}

func TestRoutesMergeWhateverWritesThem(t *testing.T) {
	needs.Declare(t, needs.Time)
	s := startSplitSite(t, harness.Binary, harness.Binary, harness.Binary)
	p, second, third := s.POPs[0], s.POPs[1], s.POPs[2]
	s.set(second, "/", "text", "home")
	const home = "/ status=200 text=home"
	s.heal(home)
	backup, file := filepath.Join(t.TempDir(), "backup.db"), filepath.Join(t.TempDir(), "mesh.yaml")
	third.MustRun(t, "backup", backup)

	t.Log("a command, sqlite3 and apply")
	s.split(0, 1, 2)
	second.MustRun(t, "route", "set", "web", "/admin", "--allow", "DE")
	p.SQL(t, "UPDATE options SET value = value || char(10) || '/sql status=410' WHERE id = 'services/web/restrict_routes'")
	harness.WaitForResult(t, "SELECT count(*) FROM crdt_inbox", "0", p)
	bySQL := p.LatestChange(t).Change
	harness.Overwrite(t, file, []byte(strings.Replace(third.MustRun(t, "export"), "home", "applied", 1)))
	third.MustRun(t, "apply", file)
	const applied = "/ status=200 text=applied"
	s.heal(applied, "/admin allow=DE", "/sql status=410")
	for _, p := range s.POPs {
		waitForPage(t, p, "/admin", "403")
	}
	third.MustRun(t, "undo", bySQL, "--yes")
	s.heal(applied, "/admin allow=DE")

	t.Log("a removal and an addition")
	s.split(0, 1, 2)
	s.set(p, "/admin", "allow", "")
	s.set(second, "/new", "allow", "BR")
	s.heal(applied, "/new allow=BR")

	t.Log("a conflict is a warning until the next change")
	s.split(0, 1, 2)
	s.set(p, "/new", "status", "404")
	s.set(second, "/new", "redirect", "/")
	s.heal(applied, "/new allow=BR status=404")
	const conflict = "route /new has status, not redirect"
	harness.WaitForWarning(t, p, true, conflict)
	s.set(p, "/new", "status", "")
	harness.WaitForWarning(t, p, false, conflict)

	t.Log("a restored POP catches up, unless its rows count as written now")
	s.heal(applied, "/new allow=BR")
	third.MustRun(t, "restore", backup)
	s.heal(applied, "/new allow=BR")
	third.MustRun(t, "restore", backup, "--as-written")
	s.heal(home)
}
