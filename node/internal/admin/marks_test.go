package admin_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/node/internal/admin"
	"github.com/edgeproxy/edgeproxy/node/internal/status/warnings"
	"github.com/edgeproxy/edgeproxy/node/internal/tables/defaultapps"
)

func (v *view) defaultApps() string {
	return strings.Join(warnings.DefaultListener{Addr: ":8080"}.Apps(v.Snapshot), " ")
}

func insertBackend(app string) command {
	return plainSQL(fmt.Sprintf("INSERT INTO backends VALUES ('%s-sql', '%[1]s', 'eu', '192.0.2.5', 80, 1, 1, 1, 0, 0)", app))
}

func newPOP(t *testing.T, steps ...command) *pop {
	p := (&state{life: sqlite.Life{Node: "a"}, now: time.Now().UnixMilli()}).open(t, 0)
	t.Cleanup(func() { p.discard(t) })
	must(t, p.run(t.Context(), then(steps...)))
	return p
}

var undoSecondLast = command{"undo the change before the last", func(ctx context.Context, p *pop) error {
	last, err := p.store.Changes(ctx, sqlite.ChangeQuery{Limit: 2})
	if err != nil {
		return err
	}
	return undoChange(last[1].ID).do(ctx, p)
}}

// TestAppsAtTheDefaultListener also checks that an export gives a new mesh the same apps.
func TestAppsAtTheDefaultListener(t *testing.T) {
	needs.Slow(t)
	web, db := backend("w1", "web"), backend("d1", "db")
	const two = "backends: {w1: {app: web, region: eu, addr: '192.0.2.1:80'}, d1: {app: db, region: eu, addr: '192.0.2.2:80'}}\n"
	unseenSQL := command{"a command before the POP has read an insert", func(ctx context.Context, p *pop) error {
		if err := insertBackend("web").do(ctx, p); err != nil {
			return err
		}
		return db.do(ctx, p)
	}}
	for name, c := range map[string]struct {
		steps command
		want  string
	}{
		"the first app":                      {web, "web"},
		"the first app has a fallback":       {then(set("web", "fallback", "db"), web, db), "web"},
		"a service in front of it":           {then(db, set("web", "fallback", "db"), web), "web"},
		"a second app without a name":        {then(web, backend("x1", "")), "web"},
		"a second app":                       {then(web, db), "web"},
		"a second app on purpose":            {then(web, db, set("db", "default", true)), "db web"},
		"undo of --default":                  {then(web, db, set("db", "default", true), undo), "web"},
		"undo of that undo":                  {then(web, db, set("db", "default", true), undo, undo), "db web"},
		"undo of --default for a new app":    {then(web, set("db", "default", true), insertBackend("db"), undoSecondLast), "web"},
		"undo of a list with a new app":      {then(web, apply("default_apps: [web, db]"), undo, db), "web"},
		"undo of a needless --default":       {then(insertBackend("web"), set("web", "default", true), undo), "web"},
		"a misspelled app":                   {then(backend("w1", "wbe"), removeBackend("w1"), web), "web"},
		"a corrected app":                    {then(backend("w1", "wbe"), setBackend("w1", "app", "web"), backend("x1", "wbe")), "web"},
		"undo of a misspelled app's removal": {then(backend("x1", "wbe"), removeBackend("x1"), web, undoSecondLast), "web"},
		"a repaired row":                     {then(web, plainSQL("INSERT INTO options VALUES ('services/web/restrict_typo', '1')"), db, set("web", "soft_limit", 5), plainSQL("DELETE FROM options")), "web"},
		"a row that a command repairs":       {then(web, plainSQL("INSERT INTO services (app, proxy_protocol) VALUES ('web', 'v9')"), set("web", "proxy_protocol", "v2")), "web"},
		"a site takes the app":               {then(web, set("shop", "listen", ":81"), set("shop", "fallback", "web"), set("shop", "fallback", "")), ""},
		"undo of that":                       {then(web, set("shop", "listen", ":81"), set("shop", "fallback", "web"), undo), "web"},
		"a former fallback":                  {then(web, set("shop", "listen", ":81", "fallback", "db"), insertBackend("db"), set("shop", "fallback", "")), "web"},
		"an app that returns":                {then(web, db, removeBackend("w1"), web), "web"},
		"an app of SQL that returns":         {then(insertBackend("web"), insertBackend("db"), removeBackend("web-sql"), web), "db web"},
		"SQL beside a site":                  {then(site, web, insertBackend("db"), setBackend("db-sql", "weight", 2)), "db"},
		"a snapshot that is behind":          {unseenSQL, "web"},
		"a removed service":                  {then(database, db, removeService("db")), ""},
		"a removed service of SQL":           {then(plainSQL("INSERT INTO services (app, listen) VALUES ('db', ':5432')"), insertBackend("db"), removeService("db")), ""},
		"an app after a closed one":          {then(database, removeService("db"), web), ""},
		"undo of --private":                  {then(web, set("web", "private", true), undo), "web"},
		"the end of --private":               {then(web, set("web", "private", true), set("web", "private", false)), ""},
		"a file with two apps":               {apply(two), ""},
		"a file that lists one":              {apply(two + "default_apps: [web]"), "web"},
		"a file that lists another":          {then(web, db, apply("default_apps: [db]")), "db"},
		"undo of that file":                  {then(web, db, apply("default_apps: [db]"), undo), "web"},
		"a list before the backends":         {then(site, apply("default_apps: [db]"), db), "db"},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPOP(t, c.steps)
			file, err := p.Export(t.Context())
			must(t, err)
			if got, copied := p.view(t).defaultApps(), newPOP(t, apply(string(file))).view(t).defaultApps(); got != c.want || copied != c.want {
				t.Errorf("the apps are %q, and %q by the export; want %q\n%s", got, copied, c.want, file)
			}
			if again, err := p.Apply(t.Context(), file, api.ApplyOptions{Prune: true, DryRun: true}); err != nil || len(again.Differences) > 0 {
				t.Errorf("the export differs: %v, %v", again.Differences, err)
			}
		})
	}
}

func TestDefaultIsRefusedIfItCannotWork(t *testing.T) {
	p := newPOP(t, database)
	for want, c := range map[string]command{
		"a listener of its own": set("db", "default", true),
		"line 1: default_apps: the default listener cannot serve app db": apply("default_apps: [db]"),
		"is not a list":     apply("default_apps: web"),
		"a name is missing": apply("default_apps: [null]"),
	} {
		if err := p.run(t.Context(), c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", c.name, err, want)
		}
	}
}

func TestJoiningPOPHasNoFirstApp(t *testing.T) {
	p := newPOP(t)
	p.Admin = admin.New(admin.Config{Listen: ":8080", Now: p.time, Unsynced: func() error { return api.ErrUnavailable }}, p.router, p)
	for _, c := range []command{backend("d1", "db"), set("db", "soft_limit", 5), apply("backends: {d1: {app: db, region: eu, addr: '192.0.2.2:80'}}")} {
		if err := p.run(t.Context(), c); !errors.Is(err, api.ErrUnavailable) || len(p.view(t).marks) > 0 {
			t.Errorf("%s: %v, marks %v", c.name, err, p.view(t).marks)
		}
	}
	must(t, p.run(t.Context(), then(database, backend("d1", "db"))))
}

// POPs with the setting app ignore the marks.
func TestRemovedAppLeavesItsFallbackRouted(t *testing.T) {
	p := newPOP(t, database, backend("s1", "spare"), set("db", "fallback", "spare"))
	_, err := p.DeleteApp(t.Context(), "db")
	if v := p.view(t); err != nil || !v.marks["closed/spare"] || !v.Service("spare").Routed {
		t.Errorf("%v, marks %v, routed: %v", err, v.marks, v.Service("spare").Routed)
	}
}

func TestChangedServiceSaysThatItNeedsDefault(t *testing.T) {
	s, err := newPOP(t, database).SetService(t.Context(), "web", api.ServicePatch{})
	if err != nil || !s.NeedsDefault {
		t.Errorf("%+v, %v", s, err)
	}
}

func TestDryRunForeseesMarksAndWritesNone(t *testing.T) {
	p := newPOP(t, insertBackend("web"))
	file := "backends: {d1: {app: db, region: eu, addr: '192.0.2.2:80'}}"
	applied, err := p.Apply(t.Context(), []byte(file), api.ApplyOptions{DryRun: true})
	must(t, err)
	if !strings.Contains(fmt.Sprint(applied.Notes), "no listener would serve app db") || len(p.view(t).marks) > 0 {
		t.Errorf("notes %q, marks %v", applied.Notes, p.view(t).marks)
	}
}

// TestTrimOpensNothing deletes old marks at one POP, after another has brought one of their apps back.
func TestTrimOpensNothing(t *testing.T) {
	needs.Slow(t)
	trimAfter := func(days time.Duration) command {
		return command{"trim", func(ctx context.Context, p *pop) error {
			return p.store.Write(history.WithAuthor(ctx, history.Author{Via: history.ViaPOP}), func(tx *sqlite.Tx) error {
				return defaultapps.Trim(tx, p.time().Add(days*24*time.Hour))
			})
		}}
	}
	many := plainSQL(`WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1000) INSERT INTO default_apps (id) SELECT 'closed/old' || i FROM n;
		INSERT INTO default_apps (id) VALUES ('closed/db'), ('served/db'), ('closed/api')`)
	pops := setUp{steps: []command{many, trimAfter(0), trimAfter(29)}}.build(t, "a", "b")
	returned, trimmed := pops[0].run(t, backend("d1", "db"), time.Second), pops[1].run(t, trimAfter(31), 10*time.Second)
	if counts := []int{len(pops[0].view.marks), len(trimmed.view.marks)}; !slices.Equal(counts, []int{1003, defaultapps.KeptMarks}) {
		t.Errorf("marks before and after 30 days: %v", counts)
	}
	for _, v := range []*view{returned.merge(t, trimmed), trimmed.merge(t, returned), trimmed.run(t, backend("d1", "db"), time.Second).view} {
		if apps := v.defaultApps(); apps != "" {
			t.Errorf("the default listener serves %q", apps)
		}
	}
}
