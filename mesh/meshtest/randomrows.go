package meshtest

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// This file changes the rows of a small mesh at random. A test gives each snapshot to a reader that follows
// differences, and compares that with a new reader of the same rows.
//
//	for step := range meshtest.RandomSteps(t, 300) {
//		reader.Update(step.Followed)
//		compare(reader, newReader(step.Fresh))
//	}

// Self is the POP of all snapshots.
var Self = mesh.POP{Node: "eu-1", Region: "eu"}

// The names that rows can have. Some differ only in case, and some clash as DNS names.
var (
	IDs     = []string{"a", "A", "b", "c", "d", "e", "f", "eu", "a.b", "a/b"}
	Apps    = []string{"", "web", "Web", "api", "eu.web", "sorry"}
	Regions = []string{"eu", "us", "us-east", "nearest"}
	IPs     = []string{"10.50.0.1", "10.50.0.2", "10.50.0.3", "127.0.0.1", "fd00::1"}
)

// Step has two snapshots of the same rows.
type Step struct {
	Followed *mesh.Snapshot // made from the one before
	Fresh    *mesh.Snapshot // shares nothing with another one
	Random   *rand.Rand     // for the test's own changes
	Writes   []Write        // that lead here from the step before
}

// Write replaces a row.
type Write struct {
	Table, Key string
	Row        []any // with all columns; nil deletes it
}

// RandomSteps yields the states after each of n random changes. A test that fails logs its seed.
func RandomSteps(t testing.TB, n int) iter.Seq[Step] {
	return func(yield func(Step) bool) {
		seed := rand.Uint64()
		t.Log("seed", seed)
		d := &database{random: rand.New(rand.NewPCG(seed, 0)), tables: map[string]map[string][]any{}}
		followed := mesh.NewSnapshot(Self, d.rows(nil), nil)
		for range n {
			d.writes = nil
			followed = d.change(t, followed)
			if !yield(Step{followed, mesh.NewSnapshot(Self, d.rows(nil), nil), d.random, d.writes}) {
				return
			}
		}
	}
}

type database struct {
	random *rand.Rand
	tables map[string]map[string][]any // by name and key
	writes []Write
}

func oneOf[T any](d *database, values ...T) T { return values[d.random.IntN(len(values))] }

// rarely returns nil, or at times one of the values. It makes int an int64.
func (d *database) rarely(values ...any) any {
	if d.random.IntN(4) > 0 {
		return nil
	}
	value := oneOf(d, values...)
	if n, ok := value.(int); ok {
		return int64(n)
	}
	return value
}

// put writes a row, or at times deletes it.
func (d *database) put(table, key string, columns map[string]any) {
	if d.tables[table] == nil {
		d.tables[table] = map[string][]any{}
	}
	defer func() { d.writes = append(d.writes, Write{table, key, d.tables[table][key]}) }()
	if d.random.IntN(4) == 0 {
		delete(d.tables[table], key)
		return
	}
	row := []any{key}
	for _, name := range mesh.Tables.Get(table).Names()[1:] {
		row = append(row, columns[name])
	}
	d.tables[table][key] = row
}

// change changes some rows, and returns the next snapshot as a loader makes it.
func (d *database) change(t testing.TB, last *mesh.Snapshot) *mesh.Snapshot {
	var ids []string
	changesService := d.random.IntN(4) == 0
	if changesService {
		for range 1 + d.random.IntN(3) {
			d.changeService()
		}
	}
	if !changesService || d.random.IntN(2) == 0 {
		for range 1 + d.random.IntN(3) {
			ids = append(ids, d.changeBackend())
		}
	}
	for isFirst := true; ; isFirst = false {
		ids = append([]string{}, slices.Compact(slices.Sorted(slices.Values(ids)))...)
		rows, update := d.rows(ids), last.Update
		if !changesService {
			isOther := func(row []any) bool { return !strings.HasPrefix(row[0].(string), "backends/") }
			rows.NamedOptions, update = slices.DeleteFunc(rows.NamedOptions, isOther), last.UpdateBackends
		}
		next, ok := update(rows, ids, nil)
		if !ok {
			t.Fatalf("a change of %q needs all rows", ids)
		}
		if !isFirst {
			return next
		}
		ids = append(ids, next.Dependents(last)...)
	}
}

func (d *database) changeBackend() (id string) {
	id = oneOf(d, IDs...)
	switch d.random.IntN(10) {
	case 0:
		d.put("backend_options", id, map[string]any{"draining": d.rarely(1), "country": d.rarely("br", "invalid"), "health_check": d.rarely("off", "http")})
	case 1:
		d.put("backend_pops", id, map[string]any{"pop": d.rarely("eu-1", "us-1", "region:eu", "region:us")})
	case 2:
		d.put("registrations", id, map[string]any{"pop": "us-1", "heartbeat_ms": int64(1000), "failing": d.rarely("stopping")})
	case 3:
		d.put("options", "backends/"+id+"/"+oneOf(d, "spread", "restrict_tls_name", "unknown"), map[string]any{"value": oneOf(d, "1", "example.com")})
	default:
		d.put("backends", id, map[string]any{"app": oneOf(d, Apps...), "region": oneOf(d, Regions...),
			"wg_ip": cmp.Or[any](d.rarely("https://10.50.0.1", "unix:/run/a.sock"), oneOf(d, IPs...)), "port": cmp.Or[any](d.rarely(80, 0), int64(1)),
			"healthy": d.rarely(0, 1), "weight": d.rarely(0, 5), "hard_limit": d.rarely(1, 20), "deleted": d.rarely(1, 0, 0)})
	}
	return id
}

// changeService changes a row that belongs to no backend.
func (d *database) changeService() {
	app, other := oneOf(d, Apps[1:]...), oneOf(d, Apps[1:]...)
	option := func(name, value string) { d.put("options", "services/"+app+"/"+name, map[string]any{"value": value}) }
	switch d.random.IntN(16) {
	case 0:
		d.put("default_apps", mesh.MarkClosed+app, nil)
	case 1:
		d.put("dns_records", "www ALIAS", map[string]any{"name": "www", "type": "ALIAS", "value": strings.ToUpper(app)})
	case 2, 3:
		clients, at := oneOf(d, "all", "all", "192.0.2.0/24"), oneOf(d, "", app, app)
		d.put("client_rules", strings.TrimSpace(clients+" "+at), map[string]any{"clients": clients, "app": at, "action": oneOf(d, "deny", "deny", "allow")})
	case 4, 5:
		option(oneOf(d, "fallback", "send_to", "restrict_replay_from"), other)
	case 6: // mostly off, because these end all ways to the app
		option(oneOf(d, "restrict_private", "restrict_maintenance"), oneOf(d, "0", "0", "0", "1", "invalid"))
	case 7:
		option(oneOf(d, "replay", "replay", "cache", "early_hints", "restrict_routed"), "1")
	case 8:
		option("checks", oneOf(d, "required", "primary"))
	case 9, 10, 11:
		option("restrict_routes", d.routes(other))
		option("http", "1.1")
	case 12:
		d.put("service_options", app, map[string]any{"end_connections": d.rarely("down")})
	default:
		row := map[string]any{"listen": oneOf[any](d, nil, fmt.Sprint(":", 7000+len(app))), "hard_limit": d.rarely(2, "invalid"), "soft_limit": d.rarely(7),
			"health_check": d.rarely("tcp", "http"), "panic_threshold": d.rarely(100)}
		if d.random.IntN(2) == 0 {
			row["listen"], row["mode"], row["sni"] = ":443", "tls-terminate", oneOf(d, "a.test", "b.test", "c.test", "*.test")
		}
		d.put("services", app, row)
	}
}

// routes returns one or two routes, which may lead to an app.
func (d *database) routes(to string) string {
	guard := oneOf(d, "", "/admin allow=10.0.0.0/8", "/api/login rate_limit=1/1s", "/admin forward_auth="+to+"/check copy_headers=Remote-User")
	return guard + "\n" + oneOf(d, "/ to="+to, "/api to="+to, "/api to="+to+" strip", "/old status=410")
}

// rows returns the rows of some backends, and all that belong to none. Without ids it returns all.
func (d *database) rows(ids []string) mesh.Rows {
	list := func(table string, isOfBackend bool) (rows [][]any) {
		for _, key := range slices.Sorted(maps.Keys(d.tables[table])) {
			id, isOption := strings.CutPrefix(key, "backends/")
			if isOption {
				id = id[:strings.LastIndex(id, "/")]
			}
			if ids == nil || !isOfBackend && !isOption || slices.Contains(ids, id) {
				rows = append(rows, d.tables[table][key])
			}
		}
		return rows
	}
	return mesh.Rows{Backends: list("backends", true), Options: list("backend_options", true), Pops: list("backend_pops", true),
		Registrations: list("registrations", true), NamedOptions: list("options", false), Services: list("services", false),
		DefaultApps: list("default_apps", false), DNSRecords: list("dns_records", false), ClientRules: list("client_rules", false),
		ServiceOpts: list("service_options", false)}
}
