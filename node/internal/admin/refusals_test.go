package admin_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/admin"
)

// refusalCase has commands that run with --force, and a last one that is refused with a text, or passes if that is "".
type refusalCase struct {
	name    string
	setting string // the POP's setting app, or "off" if it has no default listener
	steps   []command
	last    command
	want    string
}

func (c refusalCase) check(t *testing.T) {
	p := (&state{now: time.Now().UnixMilli(), life: sqlite.Life{Node: "a"}}).open(t, 0)
	defer p.discard(t)
	cfg := admin.Config{Listen: ":8080", App: c.setting, Now: p.time}
	if c.setting == "off" {
		cfg.Listen, cfg.App = "", ""
	}
	p.Admin, p.isForced = admin.New(cfg, p.router, p), true
	must(t, p.run(t.Context(), then(c.steps...)))
	changes := len(p.changeIDs(t))
	p.isForced = false
	err := p.run(t.Context(), c.last)
	if c.want == "" {
		must(t, err)
		return
	}
	if refusal, ok := errors.AsType[*mesh.FieldError](err); !ok || !strings.Contains(refusal.Message, c.want) {
		t.Fatalf("got %v, want a refusal with %q", err, c.want)
	}
	must(t, p.run(t.Context(), then()))
	if len(p.changeIDs(t)) != changes {
		t.Error("the refused change was written")
	}
	p.isForced = true
	must(t, p.run(t.Context(), c.last))
}

// server adds a backend, or changes the one with this id.
func server(id string, pairs ...any) command {
	return command{fmt.Sprint("backend ", id, pairs), func(ctx context.Context, p *pop) (err error) {
		body := patch[api.Patch](pairs...)
		body.Force = p.isForced
		if _, exists := p.router.Snapshot().Backend(id); exists {
			_, err = p.UpdateBackend(ctx, id, body)
			return err
		}
		body.ID, body.Region, body.App = &id, new("eu"), cmp.Or(body.App, new("db"))
		_, err = p.CreateBackend(ctx, body)
		return err
	}}
}

func TestNoCommandPublishesATrustingServer(t *testing.T) {
	needs.Slow(t, needs.Landing)
	const refused = "would reach the loopback backend d1 "
	at := func(addr string, pairs ...any) command { return server("d1", append(pairs, "addr", addr)...) }
	redis, web := at("127.0.0.1:6379"), backend("w1", "web")
	public, local, denial := set("db", "listen", ":7000"), set("db", "listen", "127.0.0.1:7000"), rule("deny", "all", "db")
	ban := command{"client deny all --for 1h", func(ctx context.Context, p *pop) error {
		_, err := p.SetRule(ctx, p.rules(), api.ClientRule{Action: "deny", Clients: "all", For: 3600})
		return err
	}}
	file := func(listen string) command {
		return apply("services: {db: {listen: '" + listen + "'}}\nbackends: {d1: {app: db, region: eu, addr: 'localhost:5432'}}")
	}
	for _, c := range []refusalCase{
		{"the backend comes last", "", []command{public}, redis, refused},
		{"the listener comes last", "", []command{local, redis}, public, refused},
		{"IPv6", "", []command{public}, at("[::1]:25"), refused},
		{"a name for loopback", "", []command{public}, at("db.localhost:25"), refused},
		{"TLS", "", []command{public}, at("https://127.0.0.1:9200"), refused},
		{"a disabled backend", "", []command{public}, at("127.0.0.1:6379", "healthy", false), refused},
		{"a file", "", nil, file(":7000"), refused},
		{"a mesh's first app", "", nil, redis, "the default listener (:8080)"},
		{"--default", "", []command{web, redis}, set("db", "default", true), refused},
		{"the default listener serves all", "*", []command{local}, redis, refused},
		{"the default listener skips HTTP", "db", []command{set("db", "listen", ":7000", "http", "on", "mode", "tcp")}, redis, refused},
		{"another port", "", []command{public, at("127.0.0.1:3000")}, redis, refused},
		{"another app", "", []command{web, redis}, server("d1", "app", "web"), refused},
		{"a fallback", "", []command{local, redis, denial}, set("read", "listen", ":7001", "fallback", "db"), "--app read"},
		{"--private ends", "", []command{set("db", "listen", ":7000", "private", true), redis}, set("db", "private", false), refused},
		{"the PROXY header ends", "", []command{set("db", "listen", ":7000", "proxy_protocol", "v2"), redis}, set("db", "proxy_protocol", "off"), refused},
		{"a rule allows all", "", []command{public, denial, redis}, rule("allow", "all", "db"), refused},
		{"only IPv4 is denied", "", []command{public, rule("deny", "0.0.0.0/0", "db")}, redis, refused},
		{"the denial will end", "", []command{public, ban}, redis, refused},
		{"a second server", "", []command{public, server("d0", "addr", "127.0.0.1:6379", "pop", "far")}, redis, refused},

		{"a loopback listener", "", []command{local}, redis, ""},
		{"a file with a loopback listener", "", nil, file("[::1]:7000"), ""},
		{"a second app has no listener", "", []command{web}, redis, ""},
		{"a secured mesh has no default listener", "off", nil, redis, ""},
		{"a rule denies all", "", []command{local, redis, denial, rule("allow", office, "db")}, public, ""},
		{"a rule denies all at the default listener", "", []command{denial}, redis, ""},
		{"a PROXY header for the backend", "", []command{public}, at("127.0.0.1:25", "proxy_protocol", "v1"), ""},
		{"a PROXY header with the listener", "", []command{local, redis}, set("db", "listen", ":7000", "proxy_protocol", "v2"), ""},
		{"HTTP", "", []command{set("db", "listen", ":7000", "http", "on", "mode", "tcp")}, at("127.0.0.1:9200"), ""},
		{"no loopback address", "", []command{public}, at("192.0.2.1:6379"), ""},
		{"it is open already", "", []command{public, redis}, then(set("db", "listen", ":7001"), server("d1", "healthy", false), server("d1", "healthy", true)), ""},
		{"the same file again", "", []command{file(":7000")}, file(":7000"), ""},
	} {
		t.Run(c.name, c.check)
	}
}

func TestNoCommandLetsARuleShutOutAnotherApp(t *testing.T) {
	needs.Slow(t, needs.Landing)
	const refused = `of app "db" would also shut out clients of app "web"`
	web, db, atDefault, denial := backend("w1", "web"), backend("d1", "db"), set("db", "default", true), rule("deny", "all", "db")
	both, disabled := then(web, db, atDefault), server("d1", "healthy", false)
	allow := func(clients, app string) command { return rule("allow", clients, app) }
	for _, c := range []refusalCase{
		{"the rule comes last", "", []command{both}, denial, "--listen :PORT or --private"},
		{"an address family", "", []command{both}, rule("deny", "::/0", "db"), refused},
		{"the app joins", "", []command{web, db, denial}, atDefault, refused},
		{"the other app joins", "", []command{db, denial, web}, set("web", "default", true), refused},
		{"the backend is enabled", "", []command{both, disabled, denial}, server("d1", "healthy", true), refused},
		{"the default listener serves all", "*", []command{web, set("db", "listen", ":7000"), db}, denial, "remove that setting"},
		{"the other app allows other clients", "", []command{both, rule("deny", "all", ""), allow(office, "web")}, denial, refused},
		{"a file", "", nil, apply("default_apps: [web, db]\nclient_rules: [{clients: all, app: db, action: deny}]\n" +
			"backends: {w1: {app: web, region: eu, addr: '192.0.2.1:1'}, d1: {app: db, region: eu, addr: '192.0.2.1:2'}}"), refused},

		{"the only app", "", []command{db}, denial, ""},
		{"a disabled backend", "", []command{both, disabled}, denial, ""},
		{"a listener of its own", "", []command{web, set("db", "listen", ":7000"), db}, denial, ""},
		{"the listener has one app", "web", []command{both}, denial, ""},
		{"no default listener", "off", []command{both}, denial, ""},
		{"a ban", "", []command{both}, rule("deny", banned, "db"), ""},
		{"both admit the same clients", "", []command{both, rule("deny", "all", ""), allow(office, "web"), allow(office, "db")}, denial, ""},
		{"they are shut out already", "", []command{both, denial}, then(backend("w2", "web"), set("web", "access_log", true), allow(office, "db")), ""},
	} {
		t.Run(c.name, c.check)
	}
}
