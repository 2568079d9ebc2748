package main

import (
	"encoding/binary"
	"runtime"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/crdttest"
	"github.com/edgeproxy/edgeproxy/gossip/fanout"
)

// frameOverhead is the size of a frame's headers in bytes: its own and TLS's (RFC
// 8446 §5.2: header, content type, AEAD tag). It is an upper limit, because
// frames that are sent together share the latter. TCP and IP are not included.
const frameOverhead = 5 + 22

// writeRow writes a row of the ten-column table of backends, and returns the change.
func writeRow(r *crdttest.Replica, id string, ms int64, weight int) crdt.Delta {
	return r.Write(crdt.Key{Table: "backends", PK: crdt.PK(crdt.TextValue(id))}, crdt.At(ms), map[string]crdt.Value{
		"app": crdt.TextValue("myapp"), "region": crdt.TextValue("sa"), "wg_ip": crdt.TextValue("10.50.1.1"), "port": crdt.IntValue(8080),
		"healthy": crdt.IntValue(1), "weight": crdt.IntValue(int64(weight)), "soft_limit": crdt.IntValue(50), "hard_limit": crdt.IntValue(100),
		"deleted": crdt.IntValue(0),
	})
}

// epoch is the start of virtual time, in ms since 1970.
const epoch = 1_700_000_000_000

// heartbeatBytes is the size of a heartbeat with eight counts, as a report has.
const heartbeatBytes = 1 + 8 + 3 + 2 + 8 + 6 + (9 + 3 + 3 + 1) + 8*(10+2) + 6

func (m *message) size() uint64 {
	const name = 9 // bytes of a POP's name, with its length
	n := uint64(frameOverhead)
	entry := func(to uint32) { n += name + 1 + uint64(len(binary.AppendUvarint(nil, uint64(to)))) }
	switch m.kind {
	case push, pullReply:
		return n + m.length + m.length/frameBytes*frameOverhead
	case heartbeat:
		return n + heartbeatBytes
	case have:
		for _, h := range m.heads {
			entry(h.seq)
		}
		return n
	case pull:
		for _, to := range m.allHeads {
			entry(to)
		}
		return n
	}
	return n + 1 + name*uint64(len(m.origins))
}

// recordMemory returns the bytes that a POP's records take: a replica with this many
// rows, written by this many POPs, the heads of its neighbours, and its
// broadcast trees.
func recordMemory(rows, pops int) uint64 {
	before := heapBytes()
	names := make([]string, pops)
	r := crdttest.NewReplica(crdt.Origin{Node: "gru-0", Epoch: 1})
	writers := make([]*crdttest.Replica, pops)
	for i := range writers {
		names[i] = metros[i%len(metros)].code + "-" + string(rune('0'+i%10)) + string(rune('0'+i/10%10)) + string(rune('0'+i/100))
		writers[i] = crdttest.NewReplica(crdt.Origin{Node: names[i], Epoch: 1})
	}
	for i := range rows {
		d := writeRow(writers[i%pops], names[i%pops]+"/"+string(rune(0x4e00+i)), epoch, i)
		copied, _, err := crdt.DecodeDelta(d.Append(nil)) // has memory of its own, as if received
		if err != nil {
			panic(err)
		}
		r.Apply(copied)
	}
	writers = nil
	trees := fanout.NewTrees("gru-0")
	heads := []crdt.VersionVector{}
	for _, peer := range names[1 : 1+fanout.Degree(pops)] {
		trees.Up(peer)
		trees.Pruned(peer, names)
		heads = append(heads, r.Heads(), r.Heads()) // the neighbour's, and what it knows of this POP's
	}
	after := heapBytes()
	runtime.KeepAlive(r)
	runtime.KeepAlive(trees)
	runtime.KeepAlive(heads)
	return after - before
}

func heapBytes() uint64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC()
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}
