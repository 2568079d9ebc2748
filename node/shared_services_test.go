package node

import (
	"reflect"
	"testing"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip/memnet"
)

// TestChangeOfABackendParsesNoService: a restriction that comes with such a change still takes effect.
func TestChangeOfABackendParsesNoService(t *testing.T) {
	simulate(t, memnet.Config{}, []string{public, public}, func(t *testing.T, m *virtualMesh) {
		writer, receiver := m.pops[0], m.pops[1]
		for weight, app := range []string{"shop", "blog"} {
			m.must(m.expectWeight("first", weight+10, writer.db.Store().Write(t.Context(), func(tx *sqlite.Tx) error {
				m.must(tx.Put(sqlite.Backends, "first", map[string]any{"weight": weight + 10}))
				m.must(tx.Put(sqlite.DefaultApps, "closed/"+app, nil)) // as a command does
				return tx.Put(sqlite.Options, "services/"+app+"/restrict_private", map[string]any{"value": 1})
			})))
			m.must(writer.db.Loader().CatchUp(t.Context()))
			m.settle()
			before := receiver.router.Snapshot()
			if !before.Service(app).Private {
				t.Fatalf("the app %s is not private", app)
			}
			m.must(writer.create(app))
			m.settle()
			if after := receiver.router.Snapshot(); !after.SharesServices(before) || !sameMap(after.Closed, before.Closed) {
				t.Error("a new backend has made the POP parse the services again")
			}
		}
	})
}

func sameMap(a, b map[string]string) bool {
	return reflect.ValueOf(a).UnsafePointer() == reflect.ValueOf(b).UnsafePointer()
}
