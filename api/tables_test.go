package api

import (
	"reflect"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// Every column and option of services and backends has a field of its type in the patch. Those that the answers
// copy from the declaration have a field there too.
func TestFieldsOfDeclarations(t *testing.T) {
	samples := map[schema.Kind]any{schema.Text: "text", schema.Integer: int64(7), schema.Bool: true}
	for table, patch := range map[string]any{"services": new(ServicePatch), "backends": new(Patch)} {
		for _, c := range mesh.Tables.Settings(table) {
			want := samples[c.Field.Kind]
			if c.Key() == "routes" { // text in the table, an object in the API
				want = Routes{"/api": {"to": "api"}}
			}
			schema.Fill(patch, map[string]any{c.Key(): want})
			if got := schema.Given(reflect.ValueOf(patch).Elem().Interface())[c.Key()]; !reflect.DeepEqual(got, want) {
				t.Errorf("%T needs a field with the JSON key %s, a *%T", patch, c.Key(), want)
			}
		}
	}
	for view, columns := range map[reflect.Type][]schema.Column{
		reflect.TypeFor[Service](): mesh.Tables.Settings("services"), reflect.TypeFor[Backend](): mesh.Tables.Get("backends").Options,
	} {
		keys := map[string]bool{}
		for field := range view.Fields() {
			keys[field.Tag.Get("json")] = true
		}
		for _, c := range columns {
			if !keys[c.Key()] && !keys[c.Key()+",omitempty"] {
				t.Errorf("%s needs a field with the JSON key %s", view, c.Key())
			}
		}
	}
}
