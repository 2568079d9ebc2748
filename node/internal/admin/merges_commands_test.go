package admin_test

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"database/sql"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/node/internal/admin"
)

// command is what an operator does at one POP.
type command struct {
	name string
	do   func(context.Context, *pop) error
}

// bypassesChecks matches the names of SQL and restore, which no POP can refuse.
var bypassesChecks = regexp.MustCompile(`^(UPDATE|DELETE) |restore --as-written`)

const www, shop, office = "www.example.com", "shop.example.com", "10.0.0.0/8"

var (
	site     = set("web", "new", true, "website", true, "sni", www)
	database = set("db", "new", true, "listen", ":5432")
)

var setUps = []setUp{
	{"office site", []command{site, backend("w1", "web"), setRoute("/", "allow", office)}, siteCommands},
	{"public site with guarded paths", []command{site, backend("w1", "web"), setRoute("/api", "to", "api"), backend("a1", "api"), setRoute("/metrics", "status", "404"),
		rule("deny", banned, ""), setRoute("/admin", "user", users("ann", "bob")), setRoute("/admin", "allow", office)}, siteCommands},
	{"site before its launch", []command{site, backend("w1", "web"), setRoute("/billing", "allow", office), setRoute("/", "user", users("ann", "bob"))}, siteCommands},
	{"site with a password and client rules", []command{site, backend("w1", "web"), setRoute("/", "user", users("ann")), rule("allow", office, "web"), rule("deny", "all", "web")}, siteCommands},
	{"site in maintenance", []command{site, backend("w1", "web"), setRoute("/", "allow", office), set("web", "maintenance", true)}, siteCommands},
	{"private database", []command{database, backend("d1", "db"), set("db", "private", true)}, databaseCommands},
	{"database at loopback with client rules", []command{set("db", "new", true, "listen", "127.0.0.1:5432"), backend("d1", "db"), rule("allow", office, "db"), rule("deny", "all", "db")}, databaseCommands},
	{"private app behind the default listener", []command{set("db", "new", true, "private", true), backend("d1", "db"), rule("allow", office, ""), rule("deny", "all", "")}, databaseCommands},
	{"app at the default listener", []command{backend("w1", "web"), backend("d1", "db")}, defaultCommands},
	{"valid token", []command{addToken("read", "")}, tokenCommands},
	{"revoked token", []command{addToken("read", ""), revoke}, tokenCommands},
	{"revoked token of an agent", []command{addToken("agent", "web"), revoke}, tokenCommands},
	{"site with a login server and client certificates", []command{site, backend("w1", "web"), loginServer("/admin", "sso/ann"),
		authority("/admin", "ann"), authority("/billing", "ann"), setRoute("/billing", "allow", office)}, loginCommands},
}

var defaultCommands = []command{
	set("db", "default", true), then(set("db", "default", true), undo), then(database, removeService("db")), backend("x2", "db"), removeBackend("d1"),
	set("web", "private", true), then(set("web", "private", true), removeService("web")), then(removeBackend("w1"), removeBackend("d1")),
	backend("n1", "next"), apply("default_apps: [next]"), undo,
}

var loginCommands = []command{
	setRoute("/admin", "forward_auth", ""), setRoute("/admin", "forward_auth", "sso/ann?v=2"), setRoute("/admin", "copy_headers", "Remote-User,Remote-Groups"),
	setRoute("/admin", "client_ca", ""), setRoute("/billing", "client_ca", ""), then(loginServer("/billing", "sso/ann"), setRoute("/billing", "allow", "")),
	setRoute("/admin/help", "forward_auth", "off"), setRoute("/admin/help", "client_ca", "off"),
	then(backend("s1", "secret"), setRoute("/admin", "to", "secret")), removeRoute("/admin"), removeService("web"),
}

var siteCommands = slices.Concat(commandsFor("web", "w1"), []command{
	set("web", "add_sni", shop), set("web", "sni", shop), set("web", "listen", ":8443"), set("web", "maintenance", true), set("web", "maintenance", false),
	setRoute("/", "allow", ""), setRoute("/", "allow", office+",203.0.113.0/24"), setRoute("/", "user", ""), setRoute("/", "user", users("carol")), setRoute("/", "user", "-bob"),
	setRoute("/admin", "allow", ""), setRoute("/admin", "user", ""), setRoute("/admin", "user", "-bob"), setRoute("/admin", "user", "-ann"), setRoute("/admin", "except", office),
	setRoute("/admin/help", "allow", "off"), setRoute("/admin/help", "user", "off"), setRoute("/admin", "to", "secret"), setRoute("/blog", "response_header", "X-A: b"),
	removeRoute("/"), removeRoute("/admin"), removeRoute("/billing"), removeRoute("/api"), removeRoute("/metrics"), set("web", "routes", map[string]any{}),
	then(setRoute("/", "user", users("ann")), setRoute("/", "allow", "")), then(setRoute(www+"/", "allow", office), setRoute("/", "allow", "")),
	then(backend("s1", "secret"), setRoute("/admin", "to", "secret")), then(removeService("web"), site), then(removeService("web"), site, setRoute("/", "allow", office)),
	then(removeRoute("/api"), removeBackend("a1"), removeService("api")), setBackend("a1", "weight", 5), forget(banned),
})

var databaseCommands = slices.Concat(commandsFor("db", "d1"), []command{
	set("db", "listen", ":5432"), set("db", "listen", "127.0.0.1:5432"), set("db", "listen", ""), forget("all"), rule("allow", "all", ""),
	then(set("db", "listen", "127.0.0.1:5432"), set("db", "private", false)), then(removeService("db"), database),
	then(set("db", "private", true), set("db", "listen", ":5432")), then(set("web", "new", true, "listen", ":8443", "send_to", "db")),
	then(set("next", "new", true, "listen", ":8443"), backend("n1", "next")),
})

func commandsFor(app, id string) []command {
	return []command{
		removeService(app), then(removeBackend(id), removeService(app)), set(app, "health_check", "tcp"), set(app, "access_log", true),
		set(app, "private", true), set(app, "private", false), then(backend("n1", "next"), set(app, "send_to", "next")), set(app, "fallback", "next"),
		rule("deny", "all", app), forget("all " + app), rule("allow", "203.0.113.0/24", app), then(rule("deny", "all", app), set(app, "private", false)),
		backend("x2", app), removeBackend(id), setBackend(id, "weight", 5), setBackend(id, "app", "next"),
		{"apply --prune with another limit", func(ctx context.Context, p *pop) error {
			text, err := p.Export(ctx)
			if err == nil {
				text = []byte(strings.Replace(string(text), "\n  "+app+":\n", "\n  "+app+":\n    max_connections: 9\n", 1))
				_, err = p.Apply(ctx, text, api.ApplyOptions{Prune: true, Force: p.isForced})
			}
			return err
		}},
		apply("services: {other: {private: true}}\nbackends: {o1: {app: other, region: eu, addr: '192.0.2.9:80'}}"),
		undo, then(removeService(app), undo),
		then(backUp, restoreAsWritten),
		plainSQL("UPDATE services SET soft_limit = 7"), plainSQL("DELETE FROM services"), plainSQL("DELETE FROM options"), plainSQL("DELETE FROM client_rules"),
	}
}

var tokenCommands = []command{
	revoke, addToken("read", ""), addToken("admin", ""), addToken("agent", "web"), addToken("agent", ""), then(revoke, addToken("read", "")),
	then(revoke, addToken("admin", "")), then(addToken("admin", ""), revoke), plainSQL("DELETE FROM tokens"), undo,
}

// then makes one command of several. A side thus gives two or three.
func then(steps ...command) command {
	var names []string
	for _, c := range steps {
		names = append(names, c.name)
	}
	return command{strings.Join(names, "; "), func(ctx context.Context, p *pop) error {
		for _, c := range steps {
			if err := p.run(ctx, c); err != nil {
				return err
			}
		}
		return nil
	}}
}

// patch returns the body of a request with these keys and values.
func patch[T any](pairs ...any) (body T) {
	values := map[string]any{}
	for pair := range slices.Chunk(pairs, 2) {
		values[pair[0].(string)] = pair[1]
	}
	text, _ := json.Marshal(values)
	if err := json.Unmarshal(text, &body); err != nil {
		panic(err)
	}
	return body
}

func set(app string, pairs ...any) command {
	return command{fmt.Sprint("service set ", app, " ", pairs), func(ctx context.Context, p *pop) error {
		body := patch[api.ServicePatch](pairs...)
		body.Force = p.isForced
		_, err := p.SetService(ctx, app, body)
		return err
	}}
}

func removeService(app string) command {
	return command{"service remove " + app, func(ctx context.Context, p *pop) error { return p.DeleteService(ctx, app, p.isForced) }}
}

func setRoute(place, setting string, value any) command {
	name := strings.ReplaceAll(fmt.Sprintf("route set %s --%s '%v'", place, setting, value), hash, "")
	return command{name, set("web", "change_routes", api.Routes{place: {setting: value}}).do}
}

func loginServer(place, value string) command {
	change := api.Routes{place: {"forward_auth": value, "copy_headers": "Remote-User"}}
	return command{"route set " + place + " --forward_auth " + value, set("web", "change_routes", change).do}
}

func authority(place, name string) command {
	key, cert := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), &x509.Certificate{Subject: pkix.Name{CommonName: name}}
	cert.NotAfter, cert.IsCA, cert.BasicConstraintsValid = time.Now().AddDate(1, 0, 0), true, true
	der, err := x509.CreateCertificate(rand.Reader, cert, cert, key.Public(), key)
	if err != nil {
		panic(err)
	}
	return setRoute(place, "client_ca", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})))
}

func removeRoute(place string) command {
	return command{"route remove " + place, set("web", "change_routes", api.Routes{place: nil}).do}
}

var hash = ":$2a$04$" + strings.Repeat("a", 52)

func users(names ...string) (all []string) {
	for _, name := range names {
		all = append(all, name+hash+name[:1])
	}
	return all
}

func backend(id, app string) command {
	return command{"backend add " + id + " --app " + app, func(ctx context.Context, p *pop) error {
		_, err := p.CreateBackend(ctx, patch[api.Patch]("id", id, "app", app, "region", "eu", "addr", fmt.Sprint("192.0.2.1:", 3000+int(id[0]))))
		return err
	}}
}

func setBackend(id string, pairs ...any) command {
	return command{fmt.Sprint("backend set ", id, " ", pairs), func(ctx context.Context, p *pop) error {
		_, err := p.UpdateBackend(ctx, id, patch[api.Patch](pairs...))
		return err
	}}
}

func removeBackend(id string) command {
	return command{"backend remove " + id, func(ctx context.Context, p *pop) error { return p.DeleteBackend(ctx, id) }}
}

func rule(action, clients, app string) command {
	return command{fmt.Sprint("client ", action, " ", clients, " ", app), func(ctx context.Context, p *pop) error {
		_, err := p.SetRule(ctx, p.rules(), api.ClientRule{Action: action, Clients: clients, App: app, Force: p.isForced})
		return err
	}}
}

func forget(id string) command {
	if id == banned {
		id += "/32"
	}
	return command{"client forget " + id, func(ctx context.Context, p *pop) error {
		if err := p.DeleteRule(ctx, p.rules(), id, p.isForced); !errors.Is(err, api.ErrNotFound) {
			return err
		}
		return p.DeleteRule(ctx, p.rules(), strings.TrimSuffix(id, "/32"), p.isForced)
	}}
}

func addToken(role, app string) command {
	return command{"token add --role " + role + " " + app, func(ctx context.Context, p *pop) error {
		return p.tokens.AddToken(ctx, api.Token{Name: "ci", Role: role, App: app}, fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, p.now))))
	}}
}

var revoke = command{"token revoke", func(ctx context.Context, p *pop) error { return p.tokens.RevokeToken(ctx, "ci") }}

var undo = undoLast(1)

func undoLast(n int) command {
	return command{fmt.Sprint("undo the last ", n), func(ctx context.Context, p *pop) error {
		last, err := p.store.Changes(ctx, sqlite.ChangeQuery{Limit: n})
		var ids []string
		for _, c := range last {
			ids = append(ids, c.ID)
		}
		return errors.Join(err, undoChange(ids...).do(ctx, p))
	}}
}

func undoChange(ids ...string) command {
	return command{fmt.Sprint("undo ", ids), func(ctx context.Context, p *pop) error {
		if err := p.refresh(ctx); err != nil {
			return err
		}
		_, err := p.UndoChanges(ctx, api.Undo{Changes: ids, Write: true, Force: p.isForced}, p.refresh)
		return err
	}}
}

func plainSQL(statement string) command {
	return command{statement, func(ctx context.Context, p *pop) error {
		db, err := sql.Open(sqlite.Driver, p.path)
		if err != nil {
			return err
		}
		defer db.Close()
		_, err = db.ExecContext(ctx, statement)
		return err
	}}
}

func apply(file string) command {
	return command{fmt.Sprintf("apply --prune %q", file), func(ctx context.Context, p *pop) error {
		_, err := p.Apply(ctx, []byte(file), api.ApplyOptions{Prune: true, Force: p.isForced})
		return err
	}}
}

var backUp = command{"backup", func(ctx context.Context, p *pop) error { return p.store.Backup(ctx, p.path+".copy") }}

var restoreAsWritten = command{"restore --as-written", func(ctx context.Context, p *pop) error {
	_, err := admin.RestoreBackup(ctx, p.path, p.path+".copy", admin.RestoreOptions{AsWritten: true})
	return err
}}
