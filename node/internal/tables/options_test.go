package tables_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/force"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
)

func TestPutAndDelete(t *testing.T) {
	store, err := sqlite.Open(t.Context(), filepath.Join(t.TempDir(), "routing.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	all := mesh.Tables.Get("services").Options
	option := &all[slices.IndexFunc(all, func(c schema.Column) bool { return c.Name == "restrict_private" })]
	option.IsNew = true
	defer func() { option.IsNew = false }()
	put := func(app string, change tables.OptionChange) func(*sqlite.Tx) error {
		change.Older = func() []string { return []string{"eu-1"} }
		return func(tx *sqlite.Tx) error { return tables.PutOptions(tx, sqlite.Services, app, change) }
	}
	private, public := map[string]any{"private": true}, map[string]any{"private": false}
	const ofA, ofAB = "services/a/restrict_private", "services/a/b/restrict_private"

	err = store.Write(t.Context(), put("a", tables.OptionChange{Values: private}))
	if !errors.Is(err, api.ErrConflict) || !strings.Contains(err.Error(), "eu-1") {
		t.Errorf("a new option beside an older POP: %v", err)
	}
	for _, step := range []struct {
		name  string
		write func(*sqlite.Tx) error
		want  []string
	}{
		{"forced", put("a/b", tables.OptionChange{Values: private, Force: force.New(t.Context(), true)}), []string{ofAB}},
		{"another app", put("a", tables.OptionChange{Values: private, Force: force.New(t.Context(), true)}), []string{ofAB, ofA}},
		{"unknown option", func(tx *sqlite.Tx) error { return tx.Put(sqlite.Options, "services/a/x", nil) }, []string{ofAB, ofA, "services/a/x"}},
		{"a new service keeps only restrictions", put("a", tables.OptionChange{New: true}), []string{ofAB, ofA}},
		{"deleted", func(tx *sqlite.Tx) error { _, err := tables.DeleteOptions(tx, sqlite.Services, "a"); return err }, []string{ofAB}},
		{"removing needs no force", put("a/b", tables.OptionChange{Values: public}), nil},
	} {
		var ids []string
		err := store.Write(t.Context(), func(tx *sqlite.Tx) (err error) {
			if err = step.write(tx); err == nil {
				ids, err = tx.Keys(sqlite.Options, "")
			}
			return err
		})
		if err != nil || fmt.Sprint(ids) != fmt.Sprint(step.want) {
			t.Errorf("%s: %q, %v; want %q", step.name, ids, err, step.want)
		}
	}
}
