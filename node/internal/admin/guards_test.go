package admin_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/node/internal/admin"
)

var (
	withLogin  = []command{site, backend("w1", "web"), setRoute("/", "user", users("ann"))}
	twoGuards  = append(withLogin[:3:3], rule("deny", "all", "web"))
	deniesAll  = []command{backend("w1", "web"), backend("d1", "db"), rule("deny", "all", "")}
	withRouter = append(withLogin[:3:3], set("web", "replay", true))
)

func TestACutOffPOPRefusesOnlyWhatReliesOnAGuard(t *testing.T) {
	for _, c := range []struct {
		steps     []command
		command   command
		isRefused bool
	}{
		{twoGuards, removeRoute("/"), true},
		{twoGuards, forget("all web"), true},
		{twoGuards, rule("allow", "all", "web"), true},
		{twoGuards, undo, true},
		{twoGuards, apply("client_rules: []"), true},
		{deniesAll, set("db", "default", true), true},
		{deniesAll, apply("default_apps: [web, db]"), true},
		{withRouter, set("tenant", "replay_from", "web"), true},
		{append(withLogin[:3:3], setRoute("/api", "to", "api")), set("api", "fallback", "db"), true},

		{twoGuards, then(backend("w2", "web"), removeBackend("w1"), undo), false},
		{twoGuards, apply("backends: {w2: {app: web, region: eu, addr: '192.0.2.9:80'}}"), false},
		{twoGuards, then(rule("deny", banned, ""), forget(banned)), false},
		{twoGuards, then(set("web", "add_sni", shop), set("web", "private", true), removeService("web")), false},
		{withLogin, removeRoute("/"), false},
		{deniesAll, forget("all"), false},
	} {
		t.Run(c.command.name, func(t *testing.T) {
			before := setUp{steps: c.steps}.build(t, "a")[0]
			_, err := before.try(t, c.command, time.Second, false)
			if errors.Is(err, api.ErrConflict) != c.isRefused || err != nil && !strings.Contains(err.Error(), "POP far does not answer") {
				t.Fatalf("got %v, want a refusal: %v", err, c.isRefused)
			}
			if after, err := before.try(t, c.command, time.Second, true); after == nil {
				t.Errorf("with --force nothing is written: %v", err)
			}
		})
	}
}

// latePeer is a peer whose change arrives only when a POP catches up.
type latePeer struct {
	t      *testing.T
	at     *pop
	change *state
}

func (latePeer) HasPeers() bool { return true }

func (l latePeer) CatchUp(ctx context.Context) ([]string, error) {
	l.at.apply(l.t, l.change.delta)
	return nil, l.at.refresh(ctx)
}

func TestAChangeIsJudgedAgainAfterCatchingUp(t *testing.T) {
	pops := setUp{steps: twoGuards}.build(t, "a", "b")
	p := pops[0].open(t, time.Minute)
	defer p.discard(t)
	peer := latePeer{t, p, pops[1].run(t, forget("all web"), time.Second)}
	p.Admin = admin.New(admin.Config{Now: p.time, Peers: peer}, p.router, p)
	if err := p.run(t.Context(), removeRoute("/")); !errors.Is(err, api.ErrConflict) || !strings.Contains(err.Error(), `would open app "web"`) {
		t.Fatalf("got %v, want a refusal", err)
	}
	if p.view(t).public["web"] {
		t.Fatal("the refused change was written")
	}
	must(t, p.run(t.Context(), removeRoute("/")))
	if !p.view(t).public["web"] {
		t.Error("the repeated command has not launched the site")
	}
}

func TestTheNoteAboutADroppedGuardLastsUntilTheAccessChanges(t *testing.T) {
	pops := setUp{steps: twoGuards}.build(t, "a", "b")
	earlier, later := pops[0].run(t, removeRoute("/"), time.Second), pops[1].run(t, forget("all web"), 2*time.Second)
	p := later.openMerged(t, earlier)
	must(t, p.run(t.Context(), backend("w2", "web")))
	p = p.stop(t).open(t, 48*time.Hour)
	defer p.discard(t)
	must(t, p.run(t.Context(), backend("w3", "web")))
	if notes := p.store.ConflictNotes(p.time()); len(notes) != 1 || !notes[0].DropsGuard {
		t.Fatalf("two days and two backends later, the notes are %+v", notes)
	}
	must(t, p.run(t.Context(), rule("allow", "192.0.2.0/24", "web")))
	if notes := p.view(t).notes; notes != nil {
		t.Errorf("after a change of the access, the notes are %q", notes)
	}
}

func TestTwoReleasesDropNoGuard(t *testing.T) {
	pops := setUp{steps: []command{site, backend("w1", "web")}}.build(t, "a", "b")
	earlier, later := pops[0].run(t, set("web", "send_to", "blue"), time.Second), pops[1].run(t, set("web", "send_to", "green"), 2*time.Second)
	p := later.openMerged(t, earlier)
	defer p.discard(t)
	if notes := p.store.ConflictNotes(p.time()); len(notes) != 1 || notes[0].DropsGuard {
		t.Errorf("the notes are %+v", notes)
	}
}
