package sites

import (
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// addTwoGuards gives the app web a route's allow, and then a client rule.
func (s *cuttableSite) addTwoGuards(t *testing.T) {
	harness.MustRunAt(t, s.near, "route set web / --allow 192.0.2.1")
	harness.MustRunAt(t, s.near, "client deny all --app web --wait 30s")
}

// expectSaid runs a command, and checks its exit code and what it says.
func expectSaid(t *testing.T, p *harness.POP, command string, want int, words ...string) string {
	t.Helper()
	code, _, said := p.Run(t, strings.Fields(command)...)
	if code != want || !harness.ContainsAll(said, words) {
		t.Errorf("%s exits with %d and says %q; want %d and %q", command, code, said, want, words)
	}
	return said
}

func TestAChangeThatReliesOnAGuardWaitsForEveryPOP(t *testing.T) {
	needs.Declare(t, needs.Landing)
	s := startCuttableSite(t, 2)
	s.addTwoGuards(t)
	rule, noRules := s.near.LatestChange(t).Change, filepath.Join(t.TempDir(), "mesh.yaml")
	harness.Overwrite(t, noRules, []byte("client_rules: []"))
	s.stopFar(t)

	cause := []string{"POP " + s.far.Node + " does not answer", "--allow of the route /"}
	refusal := append(cause, "pop forget "+s.far.Node, "--force")
	var commands sync.WaitGroup // each waits for 2 s
	for _, command := range []string{"client forget all --app web", "undo " + rule, "undo --yes " + rule, "apply --prune --dry-run " + noRules} {
		commands.Go(func() { expectSaid(t, s.near, command, 1, refusal...) })
	}
	commands.Wait()
	expectSaid(t, s.near, "client forget all --app web --force", 0, append(cause, "note: --force overrides")...)
	harness.MustRunAt(t, s.near, "client deny all --app web")

	s.far.Start(t)
	harness.MustRunAt(t, s.near, "service set web --access-log --wait 30s")
	if said := expectSaid(t, s.near, "route remove web --all --force", 0); strings.Contains(said, "overrides") {
		t.Errorf("--force has nothing to override, but says %q", said)
	}
	harness.MustRunAt(t, s.near, "route set web / --allow 192.0.2.1")
	harness.MustRunAt(t, s.near, "undo --yes %s", s.near.LatestChange(t).Change)

	harness.MustRunAt(t, s.near, "route set web / --allow 192.0.2.1 --wait 30s")
	s.stopFar(t)
	harness.MustRunAt(t, s.near, "pop forget %s", s.far.Node)
	harness.MustRunAt(t, s.near, "route remove web /")
}

func TestAPOPHearsItsPeersBeforeItDropsAGuard(t *testing.T) {
	needs.Declare(t, needs.Time)
	for name, prepare := range map[string]func(*testing.T) *cuttableSite{
		"of the last release": func(t *testing.T) *cuttableSite {
			s := planCuttableSite(t, 2)
			s.far.Program, s.NoBarrier = harness.BuildLastRelease(t), true
			return s
		},
		"in a large mesh": func(t *testing.T) *cuttableSite {
			s := planCuttableSite(t, 8)
			for i, p := range s.POPs {
				p.Node = fmt.Sprint("pop-", i)
				p.SetEnv("EDGEPROXY_NODE_ID", p.Node)
				p.SetEnv(harness.FanoutLimit, "2")
			}
			return s
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := prepare(t)
			s.near.Start(t)
			harness.StartAll(t, s.POPs[1:]...)
			s.near.WaitFor(t, func() error { // in a large mesh, not all POPs have streams to each other
				if members := s.near.Status(t).Members; len(members) < len(s.POPs) {
					return fmt.Errorf("the POP knows only %v", members)
				}
				return nil
			})
			harness.MustRunAt(t, s.near, "service add web --http --mode tcp --wait 30s")
			s.addTwoGuards(t)
			harness.MustRunAt(t, s.near, "client forget all --app web")
			harness.MustRunAt(t, s.near, "client deny all --app web --wait 30s")
			s.cutOffFar(true)
			expectSaid(t, s.near, "route remove web /", 1, "POP "+s.far.Node+" does not answer")
		})
	}
}
