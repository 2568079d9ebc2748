// Package retirement keeps the version vector small although every POP that has ever written has a head in it.
//
// No head can be dropped: only the head tells a deleted row from one that never arrived. So the heads of ended POPs
// move to a list that never changes, a retirement. In a version vector, one entry stands for the whole list: its
// marker, an origin that is named by the list's hash and has the head 1. A list includes the earlier markers, so
// one marker remains.
//
// A vector and its lists together are the full version vector. Nothing depends on a clock, on a majority, or on a
// POP being dead. Package crdt/sqlite stores the lists, and package replication decides when to write one.
package retirement

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/internal/wire"
)

// Limits of one list.
const (
	MaxHeads = 1024
	MaxBytes = 24 << 10
)

const (
	markerPrefix = "~" // no POP has such a name
	markerHash   = 10  // bytes
	maxEntry     = crdt.MaxName + 2*binary.MaxVarintLen64
)

// IsMarker reports whether the origin stands for a list.
func IsMarker(o crdt.Origin) bool { return strings.HasPrefix(o.Node, markerPrefix) }

// Markers returns the entries of heads that stand for lists.
func Markers(heads crdt.VersionVector) crdt.VersionVector {
	markers := crdt.VersionVector{}
	for o, head := range heads {
		if IsMarker(o) {
			markers[o] = head
		}
	}
	return markers
}

// NewestEpoch returns the highest epoch in the lists that heads has markers of, or 0 if it has none.
func NewestEpoch(heads crdt.VersionVector) (epoch uint32) {
	for o := range heads {
		if IsMarker(o) {
			epoch = max(epoch, o.Epoch)
		}
	}
	return epoch
}

// Owners returns the lowest heads that cover all writes in the records.
func Owners(records ...crdt.Record) crdt.VersionVector {
	heads := crdt.VersionVector{}
	for _, rec := range records {
		for s := range rec.Owners {
			heads[s.Origin] = max(heads[s.Origin], s.Seq)
		}
	}
	return heads
}

// HeadsOf returns the ends of the ranges.
func HeadsOf(ranges []crdt.Range) crdt.VersionVector {
	heads := crdt.VersionVector{}
	for _, r := range ranges {
		heads[r.Origin] = max(heads[r.Origin], r.To)
	}
	return heads
}

// Covers reports whether each write in the record is covered by one of the vectors, such as the heads and the retired heads.
func Covers(rec crdt.Record, vectors ...crdt.VersionVector) bool {
	for s := range rec.Owners {
		if !slices.ContainsFunc(vectors, func(v crdt.VersionVector) bool { return v.Covered(s) }) {
			return false
		}
	}
	return true
}

// Encode makes a list of as many heads as fit, and returns the others. Heads that are sorted by origin take the least space.
//
// The list begins with the highest epoch. Each head then has the number of bytes that its name shares with the one
// before, the rest of the name, the distance of its epoch from the highest, and its sequence number.
func Encode(heads []crdt.Range) (marker crdt.Origin, list []byte, rest []crdt.Range) {
	var newest uint32
	for _, r := range heads[:min(len(heads), MaxHeads)] {
		newest = max(newest, r.Origin.Epoch)
	}
	list = binary.AppendUvarint(nil, uint64(newest))
	n, previous := 0, ""
	for ; n < min(len(heads), MaxHeads) && len(list)+maxEntry <= MaxBytes; n++ {
		o := heads[n].Origin
		shared := commonPrefix(previous, o.Node)
		list = binary.AppendUvarint(list, uint64(shared))
		list = append(binary.AppendUvarint(list, uint64(len(o.Node)-shared)), o.Node[shared:]...)
		list = binary.AppendUvarint(binary.AppendUvarint(list, uint64(newest-o.Epoch)), heads[n].To)
		previous = o.Node
	}
	return markerOf(list, newest), list, heads[n:]
}

func commonPrefix(a, b string) (n int) {
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}

// Decode returns the marker of a list and its heads, as ranges from 0. It returns an error if the list is malformed, or
// exceeds MaxHeads or MaxBytes.
func Decode(list []byte) (marker crdt.Origin, heads []crdt.Range, err error) {
	r := &wire.Reader{Rest: list}
	newest := r.Uvarint()
	if newest > math.MaxUint32 || len(list) > MaxBytes {
		r.Fail(fmt.Errorf("it has an invalid epoch, or more than %d bytes", MaxBytes))
	}
	var last crdt.Range
	for len(r.Rest) > 0 {
		last = readHead(r, last.Origin.Node, newest)
		if heads = append(heads, last); len(heads) > MaxHeads {
			r.Fail(fmt.Errorf("it has more than %d entries", MaxHeads))
		}
	}
	if r.Err != nil {
		return crdt.Origin{}, nil, fmt.Errorf("the list of ended POPs is invalid: %w", r.Err)
	}
	return markerOf(list, uint32(newest)), heads, nil
}

// readHead reads the entry after that of the POP previous.
func readHead(r *wire.Reader, previous string, newest uint64) crdt.Range {
	shared, suffix, age, head := r.Uvarint(), r.Bytes(r.Uvarint()), r.Uvarint(), r.Uvarint()
	name := previous[:min(shared, uint64(len(previous)))] + string(suffix)
	isName := shared <= uint64(len(previous)) && isValidName(name)
	isHead := head > 0 && head <= MaxHead
	if !isName || !isHead || age > newest {
		r.Fail(errors.New("an entry has an invalid name, epoch or sequence number"))
	}
	return crdt.Range{Origin: crdt.Origin{Node: name, Epoch: uint32(newest - age)}, To: head}
}

// isValidName reports whether peers accept the name in a version vector.
func isValidName(name string) bool {
	return name != "" && len(name) <= crdt.MaxName && utf8.ValidString(name) && !strings.ContainsRune(name, 0)
}

// markerOf gives the marker the highest epoch of its list, so that a search for a newer origin need not read the list.
func markerOf(list []byte, newest uint32) crdt.Origin {
	sum := sha256.Sum256(list)
	return crdt.Origin{Node: markerPrefix + hex.EncodeToString(sum[:markerHash]), Epoch: newest}
}
