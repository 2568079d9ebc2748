package admin_test

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/node/internal/admin"
	"github.com/edgeproxy/edgeproxy/node/internal/datalayer"
	"github.com/edgeproxy/edgeproxy/node/internal/loopguard"
)

// recordingDB keeps the author of a write, and has the write in the history at once.
type recordingDB struct{ *pop }

func (db recordingDB) Write(ctx context.Context, fn func(*sqlite.Tx) error) error {
	return db.run(ctx, command{do: func(ctx context.Context, p *pop) error { return p.store.Write(ctx, fn) }})
}

// releases returns the operations of a deploy. The POP's API is at port 8180.
func (p *pop) releases() *admin.Running {
	guard, db := loopguard.New("a", nil), new(datalayer.Database)
	guard.SetListenAddrs(":8080", "127.0.0.1:8180")
	db.Replace(&datalayer.Layer{})
	return &admin.Running{Admin: admin.New(admin.Config{Listen: ":8080", Now: p.time, LoopGuard: guard}, p.router, recordingDB{p}), Parts: admin.Parts{DB: db}}
}

func servingIDs(snap *mesh.Snapshot) (ids []string) {
	for _, b := range meshtest.Backends(snap.Backends) {
		if b.App == "web" && b.IsEnabled() && !b.Draining {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

func switchWeb(s api.Switch) command {
	return command{fmt.Sprint("deploy web ", s.To), func(ctx context.Context, p *pop) error {
		request := s
		if request.From == nil {
			request.From = servingIDs(p.router.Snapshot())
		}
		_, err := p.releases().Switch(ctx, "web", request)
		return err
	}}
}

func switchTo(ids ...string) command { return switchWeb(api.Switch{To: ids}) }
func backTo(ids ...string) command   { return switchWeb(api.Switch{To: ids, Back: true}) }

func addCopies(port uint16, of ...string) command {
	return command{"add copies", func(ctx context.Context, p *pop) error {
		_, err := p.releases().AddCopies(ctx, "web", api.Copies{Port: port, Of: of})
		return err
	}}
}

func removeCopies(ids ...string) command {
	return command{"remove copies", func(ctx context.Context, p *pop) error { return p.releases().RemoveCopies(ctx, "web", ids) }}
}

func webServer(id, addr string, pairs ...any) command {
	return server(id, append(pairs, "app", "web", "addr", addr)...)
}

// twoMachines has the backends a and b at port 3000.
var twoMachines = then(site, webServer("a", "192.0.2.1:3000"), webServer("b", "192.0.2.2:3000"))

var deploy3001 = then(addCopies(3001, "a", "b"), switchTo("a-3001", "b-3001"))

func TestRefusedStepOfADeployWritesNothing(t *testing.T) {
	p := newPOP(t, twoMachines, webServer("off", "192.0.2.3:3000", "healthy", false), server("db", "addr", "192.0.2.4:5432", "draining", true))
	lookAtDB := command{do: func(ctx context.Context, p *pop) error {
		_, err := p.releases().ReleaseBackend(ctx, "web", "db", true)
		return err
	}}
	changes := p.changeIDs(t)
	for name, c := range map[string]struct {
		step command
		want error
	}{
		"a switch to another app's backend":    {switchTo("a", "db"), api.ErrNotFound},
		"a look at another app's backend":      {lookAtDB, api.ErrNotFound},
		"a copy of another app's backend":      {addCopies(3001, "a", "db"), api.ErrNotFound},
		"the removal of another app's backend": {removeCopies("db"), api.ErrNotFound},
		"the removal of a backend that serves": {removeCopies("a"), api.ErrConflict},
		"a switch to a disabled backend":       {switchTo("off"), api.ErrConflict},
		"a switch after another change":        {switchWeb(api.Switch{From: []string{"a"}, To: []string{"b"}}), api.ErrConflict},
	} {
		if err := p.run(t.Context(), c.step); !errors.Is(err, c.want) || !slices.Equal(p.changeIDs(t), changes) {
			t.Errorf("%s: %v, want %v and no change", name, err, c.want)
		}
	}
}

func TestHistoryListsADeployAsOneEntry(t *testing.T) {
	other, copies, remove := setBackend("a", "weight", 5), addCopies(3001, "a", "b"), removeCopies("a-3001", "b-3001")
	bad := then(deploy3001, backTo("a", "b"), remove)
	for name, c := range map[string]struct {
		steps command
		want  []string // the result and the number of further steps of each entry, the latest first; "0": no deploy
	}{
		"a good one":             {deploy3001, []string{"switched 1"}},
		"taken back":             {bad, []string{"taken back 3"}},
		"not switched":           {then(copies, remove), []string{"not switched 1"}},
		"undone":                 {then(deploy3001, undo), []string{"0", "undone 1"}},
		"a rollback":             {then(deploy3001, switchTo("a", "b")), []string{"switched 0", "switched 1"}},
		"a fix at the same port": {then(bad, deploy3001), []string{"switched 1", "taken back 3"}},
		"two bad ones":           {then(bad, bad), []string{"taken back 3", "taken back 3"}},
		"other changes between": {then(copies, other, switchTo("a-3001", "b-3001"), setBackend("b", "weight", 5), backTo("a", "b"), remove),
			[]string{"0", "taken back 3", "0"}},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPOP(t, twoMachines, c.steps)
			want := append(c.want, "0") // the last step of the set-up
			for limit := 1; limit <= len(want); limit++ {
				changes, err := admin.ListChanges(t.Context(), p.store, api.ChangeQuery{Limit: limit}, p.time)
				must(t, err)
				var got []string
				for _, c := range changes {
					got = append(got, strings.TrimSpace(fmt.Sprint(c.Result, " ", len(c.Steps))))
				}
				if !slices.Equal(got, want[:limit]) {
					t.Errorf("with the limit %d: %q, want %q", limit, got, want[:limit])
				}
			}
		})
	}
}

func TestSwitchesOnTwoSidesOfAPartitionLeaveTheLaterChoiceServing(t *testing.T) {
	s := setUp{steps: []command{twoMachines, webServer("c", "192.0.2.3:3000", "draining", true)},
		commands: []command{switchTo("a"), switchTo("b"), switchTo("c"), then(switchTo("c"), backTo("a", "b"))}}
	_, earlier, later := s.sides(t)
	if len(earlier) != len(s.commands) {
		t.Fatal("a switch has failed")
	}
	for _, a := range earlier {
		for _, b := range later {
			serving, chosen := servingIDs(a.merge(t, b).Snapshot), servingIDs(b.view.Snapshot)
			if slices.ContainsFunc(chosen, func(id string) bool { return !slices.Contains(serving, id) }) {
				t.Errorf("%s || %s: %q serve", a.command.name, b.command.name, serving)
			}
		}
	}
}

func TestFileFromBeforeADeployKeepsTheAppServing(t *testing.T) {
	entry := func(id, more string) string {
		port := map[bool]int{false: 3000, true: 3001}[strings.HasSuffix(id, "-3001")]
		return fmt.Sprintf("  %s: {app: web, region: eu, addr: '192.0.2.%d:%d'%s}\n", id, id[0]-'a'+1, port, more)
	}
	const drained = ", draining: true"
	onePort, newDrained := entry("a", "")+entry("b", ""), entry("a-3001", drained)+entry("b-3001", drained)
	for name, c := range map[string]struct {
		backends, want string
		isKept         bool // with --prune
	}{
		"one port":                         {onePort, "a-3001 b-3001", true},
		"both ports":                       {onePort + entry("a-3001", "") + entry("b-3001", ""), "a-3001 b-3001", false},
		"it drains the port that serves":   {onePort + newDrained, "a-3001 b-3001", true},
		"a new machine":                    {onePort + entry("c", ""), "a-3001 b-3001 c", true},
		"it drains all":                    {entry("a", drained) + entry("b", drained) + newDrained, "", false},
		"it chooses the old port outright": {entry("a", ", draining: false") + entry("b", ", draining: false") + newDrained, "a b", false},
	} {
		for _, prune := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", prune ", prune), func(t *testing.T) {
				p := newPOP(t, twoMachines, deploy3001)
				applied, err := p.Apply(t.Context(), []byte("backends:\n"+c.backends), api.ApplyOptions{Prune: prune})
				must(t, err)
				if got := strings.Join(servingIDs(p.router.Snapshot()), " "); got != c.want {
					t.Errorf("%q serve, want %q", got, c.want)
				}
				if hasNote := strings.Contains(fmt.Sprint(applied.Notes), "keeps a-3001, b-3001 in service"); prune && hasNote != c.isKept {
					t.Errorf("the notes are %q", applied.Notes)
				}
			})
		}
	}
}

func TestPruneAfterADeployRemovesAMachineThatTheFileLacks(t *testing.T) {
	p := newPOP(t, twoMachines, deploy3001,
		apply("backends: {a: {app: web, region: eu, addr: '192.0.2.1:3000'}, c: {app: web, region: eu, addr: '192.0.2.3:3000'}}"))
	if got := servingIDs(p.router.Snapshot()); !slices.Equal(got, []string{"a-3001", "c"}) {
		t.Errorf("%q serve", got)
	}
}

func TestCopyDiffersOnlyInIDPortAndDrain(t *testing.T) {
	settings := []any{"weight", 3, "soft_limit", 5, "hard_limit", 7, "country", "DE", "health_check", "http path=/up", "proxy_protocol", "off",
		"pop", "far", "tls_name", "inner.example.com", "trust", "any", "spread", true}
	p := newPOP(t, site, webServer("a-3000", "https://app.internal:3000", settings...), addCopies(3001, "a-3000"),
		webServer("by-hand", "https://app.internal:3001", append(settings, "draining", true)...))
	got, _ := p.router.Snapshot().Backend("a-3001")
	want, _ := p.router.Snapshot().Backend("by-hand")
	if got == nil {
		t.Fatal("there is no backend a-3001")
	}
	renamed := *want
	renamed.ID = got.ID
	if !reflect.DeepEqual(*got, renamed) {
		t.Errorf("got  %+v\nwant %+v", *got, renamed)
	}
}

func TestRefusedCopies(t *testing.T) {
	local, public := webServer("a", "127.0.0.1:3000"), set("web", "new", true, "listen", ":7000")
	for name, c := range map[string]struct {
		setUp command
		port  uint16
		want  string
	}{
		"the POP's API":      {then(site, local), 8180, "a listener of POP a"},
		"the POP's listener": {then(site, local), 8080, "the listener of POP a"},
		"a socket":           {then(site, webServer("a", "unix:/run/app.sock", "pop", "far")), 3001, "no copy at another port"},
		"a directory":        {then(site, server("a", "app", "web", "files", "/srv/www", "pop", "far")), 3001, "no copy at another port"},
		"a trusting server":  {then(public, local), 6379, "would reach the loopback backend a-6379"},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPOP(t, c.setUp)
			err := p.run(t.Context(), addCopies(c.port, "a"))
			if refusal, ok := errors.AsType[*mesh.FieldError](err); !ok || !strings.Contains(refusal.Message, c.want) {
				t.Errorf("got %v, want a refusal with %q", err, c.want)
			}
			must(t, p.refresh(t.Context()))
			if p.router.Snapshot().Backends.Len() != 1 {
				t.Error("the copy was written")
			}
		})
	}
}
