package admin_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
)

const (
	fileOfDB = "services: {db: {listen: ':5432'}}\nbackends: {d1: {app: db, region: eu, addr: '192.0.2.1:3100'}}"
	rowOfD1  = " INTO backends (id, app, region, wg_ip, port) VALUES ('d1', 'db', 'eu', '192.0.2.1', 3100)"
)

var (
	retireDB    = then(removeBackend("d1"), removeService("db"))
	updateDB    = then(set("db", "health_check", "tcp"), setBackend("d1", "weight", 5))
	markDeleted = plainSQL("UPDATE backends SET deleted = 1")
)

func TestWhatIsAddedAgainBeatsTheRemovalAndALaterUpdate(t *testing.T) {
	pops := setUp{steps: []command{database, backend("d1", "db")}}.build(t, "a", "b")
	updated := pops[1].run(t, updateDB, 10*time.Second)
	for _, again := range []command{
		then(retireDB, database, backend("d1", "db")),
		then(retireDB, apply(fileOfDB)),
		then(retireDB, undoLast(2)),
		then(backUp, retireDB, restoreAsWritten),
		then(retireDB, plainSQL("INSERT INTO services (app) VALUES ('db'); INSERT"+rowOfD1)),
	} {
		added := pops[0].run(t, again, time.Second)
		for _, v := range []*view{added.merge(t, updated), updated.merge(t, added)} {
			if len(v.rows) != 2 || meshtest.Backends(v.Backends)[0].Weight != 5 || v.notes != nil {
				t.Errorf("%s: rows %v, notes %q", again.name, v.rows, v.notes)
			}
		}
	}
}

func TestOnlyAnInsertBeatsAnEarlierRemovalAtAnotherPOP(t *testing.T) {
	pops := setUp{steps: []command{database, backend("d1", "db"), markDeleted}}.build(t, "a", "b")
	removed := pops[0].run(t, removeBackend("d1"), time.Second)
	for _, c := range []struct {
		command
		isInsert bool
	}{
		{backend("d1", "db"), true},
		{apply(fileOfDB), true},
		{plainSQL("INSERT OR REPLACE" + rowOfD1), true},
		{then(backUp, restoreAsWritten), true},
		{plainSQL("UPDATE backends SET deleted = 0"), false},
		{plainSQL("INSERT" + rowOfD1 + " ON CONFLICT DO UPDATE SET deleted = 0, weight = 7"), false},
	} {
		later := pops[1].run(t, c.command, 10*time.Second)
		for _, v := range []*view{removed.merge(t, later), later.merge(t, removed)} {
			if exists := v.rows[rowKey("backends", "d1")]; exists != c.isInsert || (v.notes == nil) != c.isInsert {
				t.Errorf("%s: the backend exists: %v, notes %q", c.name, exists, v.notes)
			}
		}
	}
}

func TestUndoOfARemovalBringsTheGuardBack(t *testing.T) {
	pops := setUp{steps: []command{site, backend("w1", "web"), setRoute("/", "allow", office)}}.build(t, "a", "b")
	removed := pops[0].run(t, removeService("web"), time.Second)
	for _, update := range []command{set("web", "health_check", "tcp"), setRoute("/blog", "response_header", "X-A: b")} {
		p := removed.open(t, time.Minute)
		p.apply(t, pops[1].run(t, update, 10*time.Second).delta)
		must(t, p.run(t.Context(), undoChange("a:4")))
		v := p.stop(t).view
		if !v.served[request{":443", www, "/", employee, ""}] || v.public["web"] {
			t.Errorf("after %s: public %v, routes %q", update.name, v.public, v.Service("web").Routes)
		}
	}
}

func TestConcurrentChangesAreNamed(t *testing.T) {
	needs.Slow(t)
	steps := []command{site, backend("w1", "web"), setRoute("/", "allow", office), rule("deny", "all", "web"), rule("deny", banned, ""), addToken("read", "")}
	pops := setUp{steps: steps}.build(t, "a", "b")
	const crossed = "the access to web was changed at two POPs at once, by a:7 and b:1"
	for _, c := range []struct {
		earlier, later command
		want           string // the beginning of the first note at b
	}{
		{removeService("web"), set("web", "health_check", "tcp"), "service web was removed at a, so its change at b is lost"},
		{set("web", "health_check", "tcp"), removeService("web"), "service web was removed at b, so its change at a is lost"},
		{removeService("web"), set("web", "access_log", true), "service web was removed at a, so its change at b is lost"},
		{removeBackend("w1"), setBackend("w1", "draining", true), "backend w1 was removed at a, so its change at b is lost"},
		{plainSQL("DELETE FROM tokens"), revoke, "token ci was removed at a, so its change at b is lost"},
		{setRoute("/", "allow", ""), forget("all web"), crossed},
		{removeService("web"), backend("w2", "web"), crossed},
		{rule("allow", "all", ""), set("web", "listen", ":8443"), crossed},
		{removeService("web"), removeService("web"), ""},
		{setRoute("/", "allow", ""), setRoute("/", "allow", ""), ""},
		{rule("allow", office, "web"), rule("allow", office, "web"), ""},
		{setRoute("/", "allow", ""), setRoute("/blog", "response_header", "X-A: b"), ""},
		{setRoute("/", "allow", ""), forget(banned), ""},
		{setRoute("/", "allow", ""), rule("allow", banned, ""), ""},
		{setRoute("/", "allow", ""), rule("deny", "BR", "web"), ""},
		{setRoute("/", "allow", ""), database, ""},
		{backend("w2", "web"), backend("w3", "web"), ""},
	} {
		notes := pops[1].run(t, c.later, 10*time.Second).merge(t, pops[0].run(t, c.earlier, time.Second)).notes
		if first := append(slices.Clone(notes), "")[0]; !strings.HasPrefix(first, c.want) || c.want == "" && notes != nil {
			t.Errorf("%s || %s: %q, want %q", c.earlier.name, c.later.name, notes, c.want)
		}
	}
}
