package meshfile_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/admin/meshfile"
	"pgregory.net/rapid"
)

var threePOPs = meshfile.Config{Snapshot: &mesh.Snapshot{}, Prune: true, Regions: meshfile.Regions{"eu": "eu", "us": "us", "x-eu": "eu"}}

// tables is a database in memory that is written once.
type tables map[string]map[string][]any

func (db tables) Rows(t sqlite.Table) ([][]any, error) {
	return slices.Collect(maps.Values(db[t.Name])), nil
}
func (tables) Delete(sqlite.Table, string) (bool, error)   { return false, nil }
func (tables) Keys(sqlite.Table, string) ([]string, error) { return nil, nil }

func (db tables) Put(t sqlite.Table, id string, set map[string]any) error {
	if db[t.Name] == nil {
		db[t.Name] = map[string][]any{}
	}
	db[t.Name][id] = t.Changed(db[t.Name][id], id, set)
	return nil
}

// drawFile returns a valid file whose entries often differ in one key only, or have names that a list of POPs would make.
func drawFile(t *rapid.T) string {
	var text strings.Builder
	entry := func(name string, choices ...string) {
		fmt.Fprintf(&text, "  %s:\n", name)
		for _, choice := range choices {
			keys := rapid.SampledFrom(strings.Split(choice, "|")).Draw(t, name)
			fmt.Fprintf(&text, "    %s\n", strings.ReplaceAll(keys, "; ", "\n    "))
		}
	}
	text.WriteString("services:\n")
	entry("web", "website: true|http: h2c|website: true; http: h2c", "host: [a.test, '*.b.test']|cert: self-signed|mode: tcp",
		"|listen: [':81', '[::1]:82']|listen: null", "|buffer: false|reuse: never|answer_timeout: 0|keep_alive: 90s|affinity_ttl: 0",
		"|stateless: true|retry: true", "|to: [web=95, api=5]|hard: 4|soft: 9", "routes: {/a: {to: api}, /b: {to: docs}}|")
	entry("api", "|routed: true|private: true|listen: ':83'|routed: true; website: true", "|compress: false|hard: 5|idle_timeout: 1d",
		"|stateless: true|affinity_ttl: 0|stateless: true; retry: false|stateless: true; affinity_ttl: null")
	text.WriteString("backends:\n")
	for _, name := range rapid.SliceOfDistinct(rapid.SampledFrom([]string{"api", "api-eu", "api-us", "api-x-eu", "api-eu-us"}), rapid.ID).Draw(t, "ids") {
		pop := map[bool]string{true: "us", false: "eu"}[strings.HasSuffix(name, "us")]
		entry(name, "pop: "+pop+"|pop: "+pop+"|pop: x-eu|region: ap|pop: eu; region: us", "app: api|app: api|app: web|app: ''",
			"addr: 127.0.0.1:3000|files: /srv/a", "|||hard: 0|soft: 100|disabled: true|draining: true")
	}
	return text.String()
}

func TestExportsHaveNoDifferences(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		apply := func(file []byte) meshfile.Rows {
			db := tables{}
			plan, err := meshfile.Parse(file).Plan(db, threePOPs)
			must(err)
			must(plan.Write(db, "", time.Now()))
			return db
		}
		file := []byte(drawFile(t))
		db := apply(file)
		long, err := meshfile.Export(db)
		must(err)
		short, err := meshfile.ExportShort(db, threePOPs.Regions)
		must(err)
		same := func(db meshfile.Rows, text []byte) {
			plan, err := meshfile.Parse(text).Plan(db, threePOPs)
			if must(err); len(plan.Differences()) > 0 {
				t.Fatalf("%v in\n%s\nof the short form\n%s", plan.Differences(), text, short)
			}
		}
		same(db, file)
		same(db, long)
		same(db, short)
		same(apply(short), file)
	})
}
