package datalayer

import (
	"slices"

	"github.com/edgeproxy/edgeproxy/crdt"
)

// maxWrites keeps a question within the size of a message, also with the longest names.
const maxWrites = 1000

// question has what the asking POP serves by.
type question struct {
	Writes      []crdt.Range `json:"writes"`
	Quarantined int          `json:"quarantined"` // rows that are in Writes, but have no effect there either
}

// shortened returns the question for a POP that has announced these heads. If there are too many writes, it leaves
// out those in heads. If there are still too many, isWhole is false, and no answer confirms the change.
func (q question) shortened(announced crdt.VersionVector) (short question, isWhole bool) {
	if len(q.Writes) > maxWrites {
		q.Writes = slices.DeleteFunc(slices.Clone(q.Writes), func(r crdt.Range) bool { return announced[r.Origin] >= r.To })
	}
	return question{q.Writes[:min(len(q.Writes), maxWrites)], q.Quarantined}, len(q.Writes) <= maxWrites
}
