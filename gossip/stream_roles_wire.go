package gossip

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/edgeproxy/edgeproxy/crdt"
)

// linkMode is the role that one side wants for a stream.
type linkMode byte

const (
	linkUnknown  linkMode = iota
	linkFullMesh          // part of a full mesh: this side's mesh is within its FanoutLimit
	linkChosen            // a link to a neighbour that this side has chosen
	linkOptional          // a link to a neighbour if the other side has chosen it, else direct
	linkRefused           // direct: this side has too many neighbours
)

func appendLink(m linkMode) func([]byte) []byte {
	return func(b []byte) []byte { return append(b, byte(m)) }
}

func decodeLink(b []byte) (linkMode, error) {
	r := newBodyReader(b)
	m := linkMode(r.Byte())
	if r.Err == nil && (m == linkUnknown || m > linkRefused) {
		r.Fail(fmt.Errorf("the replication message asks for an unknown type of connection (type %d)", m))
	}
	return m, r.Finish("link")
}

func appendOrigins(origins []string) func([]byte) []byte {
	return func(b []byte) []byte { return appendNames(b, origins) }
}

// decodeOrigins decodes the body of a prune frame.
func decodeOrigins(b []byte) ([]string, error) {
	r := newBodyReader(b)
	origins := r.names()
	return origins, r.Finish("prune")
}

// graftFrame tells a neighbour to push the writes of these origins, and to send their full heartbeats
// if fullLoad is set.
type graftFrame struct {
	fullLoad bool
	origins  []string
}

func (f graftFrame) append(b []byte) []byte { return appendNames(appendBool(b, f.fullLoad), f.origins) }

func decodeGraft(b []byte) (f graftFrame, err error) {
	r := newBodyReader(b)
	f.fullLoad, f.origins = r.bool(), r.names()
	return f, r.Finish("graft")
}

// heartbeat reports a POP's load, clock and progress to all POPs. Neighbours forward it.
type heartbeat struct {
	origin        string
	prevSeq       uint64 // number of the heartbeat that this one continues; ignored if the load is complete
	more          bool   // the next frame continues this heartbeat
	hasLoad       bool   // load has content, not just a number
	clock         int64  // of the origin, load.Age ago, in µs
	completeRound int64  // the latest stability round if the origin has everything in it, else 0
	load          Load   // Seq is the number of the heartbeat
}

func (f heartbeat) append(b []byte) []byte {
	b = binary.AppendUvarint(appendString(b, f.origin), f.prevSeq)
	b = appendBool(appendBool(b, f.more), f.hasLoad)
	b = binary.AppendUvarint(binary.AppendVarint(b, f.clock), uint64(f.completeRound))
	return f.load.append(b)
}

func decodeHeartbeat(b []byte) (f heartbeat, err error) {
	r := newBodyReader(b)
	f.origin, f.prevSeq = r.name(crdt.MaxName), r.Uvarint()
	f.more, f.hasLoad = r.bool(), r.bool()
	f.clock = r.clock()
	f.completeRound = r.roundID()
	if r.Err != nil {
		return f, r.Finish("heartbeat")
	}
	f.load, err = decodeLoad(r.Rest)
	return f, err
}

func (r *bodyReader) roundID() int64 {
	return int64(r.uintUpTo("the ID of a replication round (ms)", math.MaxInt64))
}

// stabilityFrame asks all POPs to report when they have everything up to these heads.
type stabilityFrame struct {
	id    int64 // mesh time in ms; a higher one replaces a lower one
	heads crdt.VersionVector
}

func (f stabilityFrame) append(b []byte) []byte {
	return appendHeads(binary.AppendUvarint(b, uint64(f.id)), f.heads)
}

func decodeStability(b []byte) (f stabilityFrame, err error) {
	r := newBodyReader(b)
	f.id, f.heads = r.roundID(), r.heads()
	return f, r.Finish("stability round")
}
