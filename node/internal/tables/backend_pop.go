package tables

import (
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// StoredPOP returns a backend's Backend.At as the transaction has it, or "" if it has none.
func StoredPOP(tx *sqlite.Tx, id string) (string, error) {
	row, _, err := tx.Get(sqlite.BackendPops, id)
	if err != nil {
		return "", err
	}
	_, at, _ := mesh.ParseBackendPop(row) // a missing row names no POP
	return at, nil
}
