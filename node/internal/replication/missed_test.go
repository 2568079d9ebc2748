package replication

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/crdt"
)

func TestOnlyHarmlessWritesMayBeMissed(t *testing.T) {
	peer := crdt.Origin{Node: "us"}
	write := func(table string, from, to uint64) crdt.Delta {
		return crdt.Delta{Ranges: []crdt.Range{{Origin: peer, From: from, To: to}}, Records: []crdt.Record{{Table: table}}}
	}
	heartbeat := write("registrations", 5, 6)
	for name, c := range map[string]struct {
		missed []crdt.Delta
		head   uint64
	}{
		"heartbeat and purge": {[]crdt.Delta{heartbeat, write("purges", 6, 7)}, 7},
		"gap":                 {[]crdt.Delta{write("purges", 7, 8), heartbeat, write("purges", 8, 9)}, 6},
		"option":              {[]crdt.Delta{write("options", 6, 7), heartbeat}, 5},
		"key of a POP":        {[]crdt.Delta{write("pop_keys", 5, 6)}, 5},
		"overlay":             {[]crdt.Delta{write("wg_pops", 5, 6)}, 5},
		"unknown table":       {[]crdt.Delta{write("later", 5, 6)}, 5},
	} {
		var m missedWrites
		for _, d := range c.missed {
			m.add(d)
		}
		stored := crdt.VersionVector{peer: 5}
		if got := m.withHarmless(stored)[peer]; got != c.head || stored[peer] != 5 {
			t.Errorf("%s: the head is %d, want %d; stored are %v", name, got, c.head, stored)
		}
	}
}
