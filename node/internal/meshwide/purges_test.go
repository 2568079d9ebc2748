package meshwide

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip/questions"
	"github.com/rs/zerolog"
)

// dropLog notes what a POP must drop.
type dropLog []string

func (d *dropLog) Drop(app string, prefixes, tags []string) {
	*d = append(*d, fmt.Sprint(app, prefixes, tags))
}

func rowValues(id, prefixes, tags string) []any {
	return sqlite.Purges.Changed(nil, id, map[string]any{"app": "web", "prefixes": prefixes, "tags": tags})
}

func TestNewRowsAreAppliedInOnePass(t *testing.T) {
	old := [][]any{rowValues("old", "", "")}
	var many [][]any
	for i := range maxAtOnce + 1 {
		many = append(many, rowValues(fmt.Sprint(i), "/a", ""))
	}
	for _, c := range []struct {
		added [][]any
		want  dropLog
	}{
		{},
		{[][]any{rowValues("1", "/a /b", ""), rowValues("2", "", "x")}, dropLog{"web[/a /b] [x]"}},
		{[][]any{rowValues("1", "/a", ""), rowValues("2", "", "")}, dropLog{"web[] []"}},
		{many, dropLog{"web[] []"}},
	} {
		var got dropLog
		p := NewPurges(PurgesConfig{Drop: got.Drop, Now: time.Now}, questions.New(nil), zerolog.Nop())
		p.SetRows(old)
		if p.SetRows(slices.Concat(old, c.added)); !slices.Equal(got, c.want) {
			t.Errorf("%v drops %q, want %q", c.added, got, c.want)
		}
	}
}

func TestRowsOutliveEveryCachedAnswer(t *testing.T) {
	store, err := sqlite.Open(t.Context(), filepath.Join(t.TempDir(), "routing.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	now := time.Now()
	p := NewPurges(PurgesConfig{Now: func() time.Time { return now }}, questions.New(nil), zerolog.Nop())
	if err := store.Write(t.Context(), func(tx *sqlite.Tx) error { return p.add(tx, "1", row{app: "web"}) }); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		later time.Duration
		rows  int
	}{{24 * time.Hour, 1}, {2 * time.Hour, 0}} {
		now = now.Add(step.later)
		if err := store.Write(t.Context(), p.deleteOld); err != nil {
			t.Fatal(err)
		}
		if img, err := store.Read(t.Context()); err != nil || len(img.Purges) != step.rows {
			t.Fatalf("after %v more: %v, want %d rows", step.later, err, step.rows)
		}
	}
}
