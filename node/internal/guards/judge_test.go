package guards_test

import (
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/admin/meshfile"
	"github.com/edgeproxy/edgeproxy/node/internal/guards"
)

var pop = guards.POP{Listen: ":8080", Now: time.Now()}

// snapshotOf returns the snapshot of the entries of services. The word "rules" begins the client rules.
func snapshotOf(t *testing.T, text string) *mesh.Snapshot {
	t.Helper()
	services, rules, _ := strings.Cut(text, " rules ")
	file := strings.NewReplacer("SITE", "http: true, cert: acme, sni: a.example", "OFFICE", "allow: 10.0.0.0/8",
		"LOGIN", `user: "ann:$2a$04$`+strings.Repeat("a", 53)+`"`, "DENY", "action: deny, clients",
	).Replace("services: {" + services + "}\nclient_rules: [" + rules + "]\ndefault_apps: []")
	empty := &mesh.Snapshot{}
	plan, err := meshfile.Parse([]byte(file)).Plan(&sqlite.Image{}, meshfile.Config{Snapshot: empty})
	if err != nil {
		t.Fatalf("%v in\n%s", err, file)
	}
	snap, err := plan.Snapshot(empty)
	if err != nil {
		t.Fatal(err)
	}
	return snap
}

// summary returns "launch", the guards that a change relies on, or "".
func summary(before, after *mesh.Snapshot) string {
	v := guards.Judge(before, after, guards.ChangedSites(before, after), pop)
	if v.IsLaunch {
		return "launch"
	}
	return strings.Join(v.Guards, ", ")
}

func TestJudge(t *testing.T) {
	const (
		login, office     = "the setting --user of the route / of web", "the setting --allow of the route / of web"
		loopback, private = "the loopback listener of db", "the setting --private of db"
		denial            = `the client rule "deny all" of db`
		deniesDB          = " rules {DENY: all, app: db}"
		withLogin         = "web: {SITE, routes: {/: {LOGIN}}}"
	)
	for _, c := range []struct{ name, before, after, want string }{
		{"one of two settings goes", "web: {SITE, routes: {/: {LOGIN, OFFICE}}}", withLogin, login},
		{"a longer route goes", "web: {SITE, routes: {/: {LOGIN}, /a: {OFFICE}}}", withLogin, login},
		{"a login that hid another goes", "web: {SITE, routes: {/: {LOGIN}, /a: {LOGIN}}}", withLogin, login},
		{"a 404 goes", "web: {SITE, routes: {/: {LOGIN}, /a: {status: 404}}}", withLogin, login},
		{"a path turns the allow off", "web: {SITE, routes: {/: {LOGIN, OFFICE}}}", "web: {SITE, routes: {/: {LOGIN, OFFICE}, /a: {allow: off}}}", login},
		{"the allow gets everyone", "web: {SITE, routes: {/: {LOGIN, OFFICE}}}", "web: {SITE, routes: {/: {LOGIN, allow: 0.0.0.0/0}}}", login},
		{"everyone is excepted", "web: {SITE, routes: {/: {LOGIN, OFFICE}}}", "web: {SITE, routes: {/: {LOGIN, OFFICE, except: 0.0.0.0/0}}}", office},
		{"maintenance ends", "web: {SITE, maintenance: true, routes: {/: {LOGIN}}}", withLogin, login},
		{"the rule goes", "db: {listen: '127.0.0.1:1'}" + deniesDB, "db: {listen: '127.0.0.1:1'}", loopback},
		{"the rule that hid another goes", "db: {listen: ':1'}" + deniesDB + ", {DENY: all}", "db: {listen: ':1'} rules {DENY: all}", `the client rule "deny all" of all apps`},
		{"private goes", "db: {listen: ':1', private: true}" + deniesDB, "db: {listen: ':1'}" + deniesDB, denial},
		{"private goes behind a site", "db: {private: true}, web: {SITE, send_to: db, routes: {/: {LOGIN}}}", "web: {SITE, send_to: db, routes: {/: {LOGIN}}}", login},

		{"a public listener", "db: {listen: '127.0.0.1:1'}" + deniesDB, "db: {listen: ':1'}" + deniesDB, denial},
		{"a listener of a private service", "db: {listen: ':1', private: true}", "db: {listen: ':2', private: true}", private},
		{"a route to a further app", withLogin, "web: {SITE, routes: {/: {LOGIN}, /db: {to: db}}}", login},
		{"a weaker route to the same app", "web: {SITE, routes: {/: {LOGIN}, /a: {to: db, OFFICE}}}", "web: {SITE, routes: {/: {LOGIN}, /a: {to: db, OFFICE}, /b: {to: db}}}", login},
		{"if_missing", withLogin, "web: {SITE, routes: {/: {LOGIN, to: web, if_missing: db}}}", login},
		{"a fallback", withLogin, "web: {SITE, fallback: db, routes: {/: {LOGIN}}}", login},
		{"a private app in --to", "db: {private: true}, web: {SITE}", "db: {private: true}, web: {SITE, send_to: db}", private},
		{"replays of a private router", "web: {SITE, replay: true, private: true}", "web: {SITE, replay: true, private: true}, db: {replay_from: web}", "the setting --private of web"},

		{"the last guard goes", withLogin, "web: {SITE}", "launch"},
		{"a launch that keeps a path closed", "web: {SITE, routes: {/: {LOGIN}, /a: {OFFICE}}}", "web: {SITE, routes: {/a: {OFFICE}}}", "launch"},
		{"a launch for IPv6", "db: {listen: ':1'} rules {DENY: 0.0.0.0/0}, {DENY: '::/0'}", "db: {listen: ':1'} rules {DENY: 0.0.0.0/0}", "launch"},
		{"a public site gets a release", "web: {SITE, routes: {/a: {OFFICE}}}", "web: {SITE, send_to: next, routes: {/a: {OFFICE}}}", "launch"},

		{"a rollback by shares", "web: {SITE, send_to: 'web=10,next=90', routes: {/: {LOGIN}}}", "web: {SITE, send_to: 'web=100,next=0', routes: {/: {LOGIN}}}", ""},
		{"a host name", withLogin, "web: {http: true, cert: acme, sni: 'a.example, b.example', routes: {/: {LOGIN}}}", ""},
		{"a new guarded site", "", withLogin, ""},
		{"one guard replaces another", withLogin, "web: {SITE, routes: {/: {OFFICE}}}", ""},
		{"a route with a guard of its own", withLogin, "web: {SITE, routes: {/: {LOGIN}, /db: {to: db, OFFICE}}}", ""},
		{"a further guard", withLogin, "web: {SITE, maintenance: true, routes: {/: {LOGIN, OFFICE}}}", ""},
		{"a route to an app goes", "web: {SITE, routes: {/: {LOGIN}, /db: {to: db}}}", withLogin, ""},
		{"a guarded service goes", "db: {listen: ':1', private: true}" + deniesDB, deniesDB, ""},
		{"the listener goes", "db: {listen: '127.0.0.1:1'}" + deniesDB, "db: {}" + deniesDB, ""},
		{"the listener is narrowed", "db: {listen: ':1'}" + deniesDB, "db: {listen: '10.0.0.1:1'}" + deniesDB, ""},
		{"a loopback listener", "db: {listen: ':1'}" + deniesDB, "db: {listen: ':1, 127.0.0.1:2'}" + deniesDB, ""},
		{"a ban", withLogin, withLogin + " rules {DENY: 192.0.2.0/24}", ""},
		{"an unban", withLogin + " rules {DENY: 192.0.2.0/24}", withLogin, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := summary(snapshotOf(t, c.before), snapshotOf(t, c.after)); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestATemporaryRuleDropsAGuardUntilItEnds(t *testing.T) {
	before := snapshotOf(t, "db: {listen: '127.0.0.1:1'} rules {DENY: all, app: db}")
	for left, want := range map[time.Duration]string{time.Hour: "the loopback listener of db", -time.Hour: ""} {
		after := *before
		after.ClientRules = []mesh.ClientRule{before.ClientRules[0], {ID: "temporary all db", App: "db", Allow: true, Until: pop.Now.Add(left)}}
		if got := summary(before, &after); got != want {
			t.Errorf("with %s left: got %q, want %q", left, got, want)
		}
	}
}

func TestIsPublic(t *testing.T) {
	for text, want := range map[string]bool{
		"db: {listen: ':1'}":                            true,
		"web: {SITE, routes: {/db: {to: db}}}":          true,
		"db: {listen: '127.0.0.1:1'}":                   false,
		"db: {listen: ':1'} rules {DENY: all}":          false,
		"db: {}":                                        false,
		"web: {SITE, routes: {/db: {to: db, OFFICE}}}":  false,
		"web: {SITE, send_to: db}, db: {private: true}": false,
	} {
		if got := guards.IsPublic(snapshotOf(t, text), "db", pop); got != want {
			t.Errorf("%s: got %v", text, got)
		}
	}
}
