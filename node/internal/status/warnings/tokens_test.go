package warnings

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/health/monitor"
)

const day = 24 * time.Hour

var atticHash = strings.Repeat("a", 64)

// useToken lets the agent of backend a send the token attic. The token was added age ago, and ends in left, or never if that is 0.
func (p *fakePOP) useToken(age, left time.Duration, columns ...any) {
	now := time.Now()
	p.facts.MeshTime, p.facts.HeartbeatTTL = now, time.Minute
	p.addBackend("a", "web")
	p.rows.Tokens = [][]any{row("tokens", append([]any{"name", "attic", "hash", atticHash, "role", "agent", "created_ms", now.Add(-age).UnixMilli()}, columns...)...)}
	if left != 0 {
		p.rows.NamedOptions = append(p.rows.NamedOptions, []any{"tokens/attic/restrict_until_ms", now.Add(left).UnixMilli()})
	}
	p.list()                                  // gives the router the rows
	p.tracker.RecordAgentToken(atticHash, "") // the registration
	p.tracker.RecordAgentToken(atticHash, "a")
}

func (p *fakePOP) listKind(id string) []api.Warning {
	return slices.DeleteFunc(p.list(), func(w api.Warning) bool { return w.Help != id })
}

func TestTokenOfAnAgentIsNamedNearItsEnd(t *testing.T) {
	for name, c := range map[string]struct {
		age, left time.Duration
		columns   []any
		want      string
	}{
		"no end":               {age: 900 * day},
		"second third":         {age: 5 * day, left: 4 * day},
		"last third":           {age: 7 * day, left: 2 * day, want: "expires at"},
		"15 days of a year":    {age: 350 * day, left: 15 * day},
		"13 days of a year":    {age: 352 * day, left: 13 * day, want: "expires at"},
		"ended":                {age: day, left: -time.Second, want: "expired at"},
		"revoked, with no end": {age: day, columns: []any{"revoked_ms", int64(1000)}, want: "was revoked at"},
	} {
		t.Run(name, func(t *testing.T) {
			us, _ := twoPOPs()
			us.useToken(c.age, c.left, c.columns...)
			got := us.listKind("token-expires")
			if c.want == "" && len(got) == 0 {
				return
			}
			if c.want == "" || len(got) != 1 || !strings.Contains(got[0].Text, "attic, which "+c.want) {
				t.Fatalf("want %q, got %+v", c.want, got)
			}
			if w := got[0]; w.App != "web" || w.Severity != risk || w.Expires.IsZero() != (c.left == 0) {
				t.Errorf("got %+v", w)
			}
		})
	}
}

func TestRefusedTokenLeadsTheOutageOfItsApp(t *testing.T) {
	us, _ := twoPOPs()
	us.useToken(day, -time.Minute)
	causes["clients-fail"](us)
	us.apps = map[string]monitor.App{"web": {Down: []string{"a (expired)"}}}
	all := us.list()
	if len(all) != 3 || all[0].Help != "token-expires" || all[0].Group != "web" || all[2].Group != "web" {
		t.Errorf("got %+v", all)
	}
}

func TestTokenIsNamedOnlyWhileAnAgentSendsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		us, _ := twoPOPs()
		us.useToken(day, -time.Minute)
		us.rows.Backends, us.rows.Tokens, us.rows.NamedOptions = nil, nil, nil
		for range 3 {
			time.Sleep(40 * time.Second)
			us.tracker.RecordAgentToken(atticHash, "a")
			us.tracker.RecordAgentToken(strings.Repeat("b", 64), "a")
			if got := us.listKind("token-expires"); len(got) != 1 || got[0].App != "web" || !strings.Contains(got[0].Text, "attic, which was replaced") {
				t.Fatalf("without the rows of the token and the backend: %+v", got)
			}
		}
		time.Sleep(61 * time.Second)
		if got := us.listKind("token-expires"); len(got) > 0 {
			t.Errorf("a TTL after the last heartbeat: %+v", got)
		}
	})
}

func TestEndingTokenHidesNoOtherAlertOfItsApp(t *testing.T) {
	us, _ := twoPOPs()
	us.useToken(7*day, day)
	if got := Subject(us.listKind("token-expires")[0], us.router.Snapshot()); got != "web (token-expires)" {
		t.Errorf("the subject is %q", got)
	}
}

func TestRefusedTokenStillLeadsWhenItsBackendsAreDeleted(t *testing.T) {
	us, _ := twoPOPs()
	us.useToken(day, -time.Minute)
	causes["clients-fail"](us)
	us.rows.Backends = nil
	if all := us.list(); all[0].Help != "token-expires" || all[0].Severity != outage {
		t.Errorf("got %+v", all)
	}
}

func TestTokenWithoutAnEndHasOneEntryUntilItIsReplaced(t *testing.T) {
	us, _ := twoPOPs()
	us.useToken(day, 0)
	if uses := us.tracker.tokens.uses; len(uses) != 1 {
		t.Errorf("the entries: %+v", uses)
	}
	us.rows.Tokens = nil
	us.list()
	us.tracker.RecordAgentToken(atticHash, "a")
	if got := us.listKind("token-expires"); len(got) != 1 || got[0].App != "web" || !strings.Contains(got[0].Text, "attic, which was replaced") {
		t.Errorf("got %+v", got)
	}
}
