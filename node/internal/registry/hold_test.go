package registry

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
)

func TestHoldLastsUntilItIsStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		snap := &mesh.Snapshot{Self: mesh.POP{Node: "us"}}
		meshtest.AddBackends(&snap.Backends, mesh.Backend{ID: "web", At: "us", Registration: &mesh.Registration{TTL: time.Minute}})
		var hold Hold
		hold.Start(snap)
		isHeld := func() bool { return hold.Apply(snap).Backends.Get("web").Failing() }
		writes := 0
		hold.Store(t.Context(), func(context.Context, func(*sqlite.Tx) error) error {
			writes++
			if !isHeld() {
				t.Errorf("the hold has ended before write %d", writes)
			}
			if writes < 3 {
				return errors.New("the disk is full")
			}
			return nil
		})
		if writes != 3 || isHeld() {
			t.Errorf("after %d writes, held: %t", writes, isHeld())
		}
	})
}
