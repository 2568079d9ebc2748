package tables

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/rs/zerolog"
)

func TestOnlyRepeatedSlownessDelaysVerifications(t *testing.T) {
	v := verifier{interval: 5 * time.Second}
	for i, c := range []struct{ cost, pause time.Duration }{
		{time.Millisecond, v.interval}, {time.Minute, v.interval}, {time.Minute, 50 * time.Minute}, {time.Millisecond, v.interval},
	} {
		before := time.Now()
		v.cost = c.cost
		v.end()
		if v.due(before.Add(c.pause-1)) || !v.due(time.Now().Add(c.pause)) {
			t.Errorf("verification %d is followed by a pause of %s, want %s", i, v.next.Sub(before), c.pause)
		}
	}
}

// TestChangeDuringVerification: a change does not wait for a verification, and does not look like a missed one.
func TestChangeDuringVerification(t *testing.T) {
	store, err := sqlite.Open(t.Context(), filepath.Join(t.TempDir(), "routing.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	var sizes []int
	l := NewLoader(LoaderConfig{}, store, func(u Update) *mesh.Snapshot { sizes = append(sizes, u.Snapshot.Backends.Len()); return u.Snapshot }, zerolog.Nop())
	p := poller{loader: l, verifier: verifier{loader: l, interval: time.Hour}}
	addAndPoll := func(prefix string, backends int) {
		t.Helper()
		err := store.Write(t.Context(), func(tx *sqlite.Tx) (err error) {
			for i := range backends {
				err = tx.Put(sqlite.Backends, fmt.Sprint(prefix, i), map[string]any{"region": "sa", "wg_ip": "127.0.0.1", "port": 80})
			}
			return err
		})
		if err == nil {
			err = p.poll(t.Context(), time.Now())
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	const many = 2*verifyStepRows + 10
	addAndPoll("a", many)
	addAndPoll("b", 1)
	if !p.verifier.running() || len(sizes) != 2 || sizes[1] != many+1 {
		t.Fatalf("after two of three steps: running %t, snapshots of %v backends", p.verifier.running(), sizes)
	}
	if err := p.poll(t.Context(), time.Now()); err != nil {
		t.Fatal(err)
	}
	if p.verifier.running() || len(sizes) != 2 {
		t.Errorf("after three steps: running %t, snapshots of %v backends", p.verifier.running(), sizes)
	}
}
