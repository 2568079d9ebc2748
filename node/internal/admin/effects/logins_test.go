package effects_test

import (
	"encoding/base64"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/edgeproxy/edgeproxy/node/internal/admin/effects"
)

const wiki = `
backends:
  wiki-1: {app: wiki, region: eu, addr: 192.0.2.1:80}
  chat-1: {app: chat, region: eu, addr: 192.0.2.2:80}
  sso-1: {app: sso, region: eu, addr: 192.0.2.3:80}
services:
  chat: {routed: true}
  sso: {routed: true}
  wiki: {http: true, sni: "a.example, b.example", routes: `

// compareRoutes returns the effects of other routes for the wiki. Words in capitals stand for settings and values.
func compareRoutes(t *testing.T, old, now string) effects.Report {
	hash := func(letter string) string { return ":$2a$04$" + strings.Repeat(letter, 53) }
	authority := func() string { return base64.StdEncoding.EncodeToString(testkit.NewAuthority(t, "CA", nil).Leaf.Raw) }
	words := strings.NewReplacer("USERS", "forward_auth: sso/all", "STAFF", "forward_auth: sso/staff", "LIMIT", "rate_limit: 9/1s",
		"ANN2", "ann"+hash("c"), "ANN", "ann"+hash("a"), "BOB", "bob"+hash("b"), "CA1", authority(), "CA2", authority())
	file := func(routes string) string { return wiki + "{" + words.Replace(routes) + "}}" }
	return effects.Compare(effects.Change{Before: snapshotOf(t, file(old)), After: snapshotOf(t, file(now))}, pop)
}

func TestLostLoginWarnsOnlyIfOthersGetIn(t *testing.T) {
	const lost = "the path /hr of wiki loses its own login, and is now open to all users of the route /"
	for name, c := range map[string]struct{ old, now, want string }{
		"a group":                   {"/: {USERS}, /hr: {STAFF}", "/: {USERS}", lost},
		"it repeats the outer one":  {"/: {USERS}, /hr: {STAFF}", "/: {USERS}, /hr: {USERS}", lost},
		"one of two kinds":          {"/: {USERS}, /hr: {STAFF, user: ANN}", "/: {USERS}, /hr: {user: ANN}", lost},
		"the route becomes exact":   {"/: {USERS}, /hr: {STAFF}", "/: {USERS}, =/hr: {STAFF}", lost},
		"the group of a host":       {"/: {USERS}, b.example/: {STAFF}", "/: {USERS}", "the path b.example/ of wiki loses its own login.*"},
		"more users":                {"/: {user: [ANN, BOB]}, /hr: {user: ANN}", "/: {user: [ANN, BOB]}", lost},
		"another password":          {"/: {user: ANN}, /hr: {user: ANN2}", "/: {user: ANN}", lost},
		"another authority":         {"/: {client_ca: CA1}, /hr: {client_ca: CA2}", "/: {client_ca: CA1}", lost},
		"a lost kind warns once":    {"/: {USERS}, /hr: {STAFF, user: ANN}", "/: {USERS}", "the path /hr of wiki now takes only .*"},
		"its URL loses the group":   {"/hr: {forward_auth: 'sso/a?rd=x&allowed_groups=hr'}", "/hr: {forward_auth: 'sso/a?rd=x'}", "the path /hr of wiki may admit more users, .* loses allowed_groups"},
		"its URL keeps a group":     {"/hr: {forward_auth: 'sso/a?rd=x&allowed_groups=hr,it'}", "/hr: {forward_auth: 'sso/a?allowed_groups=hr'}", ""},
		"fewer users":               {"/: {user: ANN}, /hr: {user: [ANN, BOB]}", "/: {user: ANN}", ""},
		"the same login":            {"/hr: {client_ca: CA1}", "/: {client_ca: CA1, USERS}", ""},
		"the path redirects":        {"/: {USERS}, /hr: {STAFF}", "/: {USERS}, /hr: {redirect: /jobs}", ""},
		"a new group":               {"a.example/: {USERS}", "a.example/: {USERS}, /hr: {STAFF}", ""},
		"a group for each host":     {"/: {USERS}", "a.example/: {STAFF}, b.example/: {USERS}", ""},
		"both get a group":          {"/: {USERS}, /hr: {USERS}", "/: {STAFF}, /hr: {STAFF}", ""},
		"it joins the outer server": {"/: {USERS}, /hr: {forward_auth: chat/}", "/: {USERS}, /hr: {USERS}", ""},
		"a new user":                {"/: {user: ANN}", "/: {user: [ANN, BOB]}", ""},
	} {
		if got := compareRoutes(t, c.old, c.now).Warnings; !matches(c.want, got) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestWithdrawnLoginNamesTheAppsWithOpenStreams(t *testing.T) {
	command := regexp.MustCompile(`edgeproxy client end --all-pops --app (\w+)`)
	for name, c := range map[string]struct{ old, now, apps string }{
		"a user goes":           {"/: {user: [ANN, BOB]}", "/: {user: ANN}", "wiki"},
		"another password":      {"/: {user: ANN}, /ws: {to: chat}", "/: {user: ANN2}, /ws: {to: chat}", "chat wiki"},
		"an authority goes":     {"/ws: {to: chat, client_ca: [CA1, CA2]}", "/ws: {to: chat, client_ca: CA2}", "chat"},
		"another server":        {"/: {USERS, to: wiki, if_missing: chat}", "/: {STAFF, to: wiki, if_missing: chat}", "chat wiki"},
		"another kind":          {"/: {user: ANN}", "/: {USERS}", "wiki"},
		"an authority is added": {"/: {client_ca: CA1}", "/: {client_ca: [CA1, CA2]}", ""},
		"one of two kinds goes": {"/: {USERS, user: ANN}", "/: {USERS}", ""},
		"no app is behind it":   {"/hr: {user: ANN, status: 200}", "/hr: {user: BOB, status: 200}", ""},
	} {
		var apps []string
		notes := compareRoutes(t, c.old, c.now).Notes
		for _, match := range command.FindAllStringSubmatch(strings.Join(notes, "\n"), -1) {
			apps = append(apps, match[1])
		}
		if !slices.Equal(apps, strings.Fields(c.apps)) {
			t.Errorf("%s: got %q, want the apps %q", name, notes, c.apps)
		}
	}
}
