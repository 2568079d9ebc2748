package admin_test

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
	"github.com/edgeproxy/edgeproxy/proxy/access"
)

// request is one that the tests try with each snapshot. At the default listener, host is the app.
type request struct{ addr, host, path, client, user string }

const atDefault, stranger, employee, partner, banned = "default", "198.18.0.1", "10.1.1.1", "203.0.113.5", "198.51.100.7"

var requests = func() (all []request) {
	for _, door := range [][2]string{{":443", www}, {":443", shop}, {":8443", www}, {":5432"}, {"127.0.0.1:5432"}, {atDefault, "web"}, {atDefault, "api"},
		{atDefault, "db"}, {atDefault, "next"}, {atDefault, "secret"}} {
		for _, path := range []string{"/", "/admin/x", "/admin/help/x", "/api/x", "/billing/x", "/metrics"} {
			for _, client := range []string{stranger, employee, partner, banned} {
				for _, user := range []string{"", "ann", "bob", "carol"} {
					all = append(all, request{door[0], door[1], path, client, user})
				}
			}
		}
	}
	return all
}()

// fails reports whether a login refuses the request. A login server admits the user in its path, and an authority its namesake.
func (r request) fails(login httproute.Login) bool {
	switch proof := login.Proof.(type) {
	case httproute.Users:
		return !slices.ContainsFunc(proof, func(u httproute.User) bool { return u.Name == r.user })
	case *httproute.LoginServer:
		return !strings.HasPrefix(proof.URI+"?", "/"+r.user+"?")
	case *httproute.Authorities:
		return !strings.HasPrefix(proof.Names[0], r.user+"@")
	}
	panic("TestMerges lacks the login " + login.Setting())
}

func noCountry(netip.Addr) string { return "" }

// view is what clients get from a snapshot.
type view struct {
	*mesh.Snapshot
	admitted map[request][]string // the apps, also without backends
	served   map[request]bool
	rows     map[crdt.Key]bool // of services and backends
	public   map[string]bool   // the apps that a stranger reaches
	marks    map[string]bool   // the ids of default_apps
	notes    []string          // about concurrent changes
	ofBob    bool              // the password of bob opens a path
}

func viewOf(snap *mesh.Snapshot) *view {
	v := &view{Snapshot: snap, admitted: map[request][]string{}, served: map[request]bool{}, public: map[string]bool{}}
	listeners, rules, tables := dispatch.NewListeners(snap.Services), access.New(snap.ClientRules, time.Now()), map[string]*httproute.Table{}
	hasBackend := func(app string) bool {
		return slices.ContainsFunc(meshtest.Backends(snap.Backends), func(b mesh.Backend) bool { return b.App == app && b.Routable() })
	}
	var last request
	var site *mesh.Service
	for _, r := range requests {
		if r.addr != last.addr || r.host != last.host {
			last, site = r, cmp.Or(listeners.Find(r.addr, r.host).Service, listeners.Find(r.addr[max(strings.Index(r.addr, ":"), 0):], r.host).Service)
			if r.addr == atDefault && dispatch.AtDefault(snap, "", r.host) && (hasBackend(r.host) || snap.Service(r.host).Mode != "") {
				site = new(snap.Service(r.host))
			}
		}
		if site == nil {
			continue
		}
		if tables[site.App] == nil {
			tables[site.App] = httproute.NewTable(site.Routes)
		}
		d, client := tables[site.App].Match(r.host, r.path), netip.MustParseAddr(r.client)
		isDenied := func(app string) bool {
			found := rules.Find(client, app, noCountry)
			return found != nil && !found.Allow
		}
		way := dispatch.To(snap, site, d.To)
		why, _ := d.Refusal(client, "", dispatch.Maintenance(snap, site, way.Target))
		logsIn := why == httproute.NeedsLogin && !slices.ContainsFunc(d.Logins, r.fails)
		isRefused := isDenied(site.App) || d.To != "" && isDenied(d.To) || why != httproute.Admitted && !logsIn
		isAnsweredByPOP := d.Status != 0 || d.Redirect != "" || way.Open() == nil
		if isRefused || isAnsweredByPOP {
			continue
		}
		v.admitted[r], v.ofBob = way.Open(), v.ofBob || logsIn && r.user == "bob"
		for _, app := range way.Open() {
			if hasBackend(app) {
				v.served[r] = true
			}
			v.public[app] = v.public[app] || r.client == stranger && r.user == "" && !strings.HasPrefix(r.addr, "127.")
		}
	}
	return v
}

// viewOfImage is viewOf with the rows. A snapshot also has a service for an app that has only restrictions.
func viewOfImage(image *sqlite.Image) *view {
	v := viewOf(tables.FromImage(mesh.POP{}, image, nil))
	v.rows, v.marks = map[crdt.Key]bool{}, map[string]bool{}
	for _, row := range image.DefaultApps {
		v.marks[row[0].(string)] = true
	}
	for table, rows := range map[string][][]any{"services": image.Services, "backends": image.Backends} {
		for _, row := range rows {
			v.rows[rowKey(table, row[0].(string))] = true
		}
	}
	return v
}

func rowKey(table, id string) crdt.Key {
	return crdt.Key{Table: table, PK: crdt.PK(crdt.TextValue(id))}
}

// reaches reports whether the client of a request reaches these apps by some listener.
func (v *view) reaches(r request, apps []string) bool {
	for other, reached := range v.admitted {
		if other.client == r.client && other.user == r.user && !strings.HasPrefix(other.addr, "127.") && slices.Equal(reached, apps) {
			return true
		}
	}
	return false
}

// hasAtDefault reports whether the default listener serves an app, or waits for its backends.
func (v *view) hasAtDefault(app string) bool {
	hasBackend := slices.ContainsFunc(meshtest.Backends(v.Backends), func(b mesh.Backend) bool { return b.App == app })
	return dispatch.AtDefault(v.Snapshot, "", app) && (hasBackend || v.marks[mesh.MarkServed+app])
}

func (v *view) hasUser(name string) bool {
	return strings.Contains(v.Service("web").Routes.String(), name+":")
}
