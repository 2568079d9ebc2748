package tables

import (
	"reflect"
	"slices"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// TestEachTableIsCompared: if sameOtherTables missed a table, its old rows would stay in force.
func TestEachTableIsCompared(t *testing.T) {
	ofBackends := []string{"Backends", "Options", "Pops", "Registrations"}
	for field := range reflect.TypeFor[mesh.Rows]().Fields() {
		if field.Name == "Expired" { // readLocked compares it
			continue
		}
		var before, after mesh.Rows
		for _, rows := range []*mesh.Rows{&before, &after} {
			reflect.ValueOf(rows).Elem().FieldByIndex(field.Index).Set(reflect.ValueOf([][]any{{"id"}}))
		}
		if got, want := sameOtherTables(before, after), slices.Contains(ofBackends, field.Name); got != want {
			t.Errorf("after a change of mesh.Rows.%s, sameOtherTables returns %t", field.Name, got)
		}
	}
}
