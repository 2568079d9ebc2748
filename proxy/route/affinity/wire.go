package affinity

import (
	"encoding/binary"
	"errors"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/wire"
)

// An entry is its service and its backend, each after its length; the 8 bytes of its hash; its rank, and the milliseconds
// since its last use, as varints; and a byte of flags. That age needs no common clock.

const (
	flagAssigned = 1
	flagDelayed  = 2

	maxName = 1024                 // bytes of a service or a backend
	maxAge  = 400 * 24 * time.Hour // more than the longest TTL
	maxRank = 1 << 60
)

var errInvalid = errors.New("the bindings of affinity keys are invalid")

// Encode returns entries as the body of a message. Two bodies in a row are one body.
func Encode(entries []Entry, now time.Time) (body []byte) {
	for _, e := range entries {
		for _, name := range [...]string{e.Service, e.Backend} {
			body = append(binary.AppendUvarint(body, uint64(len(name))), name...)
		}
		body = binary.BigEndian.AppendUint64(body, e.Hash)
		body = binary.AppendVarint(body, e.Rank)
		body = binary.AppendVarint(body, (now.UnixNano()-e.LastUse)/int64(time.Millisecond))
		var flags byte
		if e.IsAssigned {
			flags |= flagAssigned
		}
		if e.IsDelayed {
			flags |= flagDelayed
		}
		body = append(body, flags)
	}
	return body
}

// Decode calls each for the entries of a body, up to the first invalid one.
func Decode(body []byte, now time.Time, each func(Entry)) error {
	r, names := wire.Reader{Rest: body}, map[string]string{} // the entries of a table share their names
	readName := func() string {
		text := r.Bytes(r.Uvarint())
		if _, known := names[string(text)]; !known {
			names[string(text)] = string(text)
		}
		return names[string(text)]
	}
	for len(r.Rest) > 0 {
		var e Entry
		e.Service, e.Backend = readName(), readName()
		hash, rank, age, flags := r.Bytes(8), r.Varint(), r.Varint(), r.Byte()
		hasValidNames := e.Backend != "" && max(len(e.Service), len(e.Backend)) <= maxName
		if r.Err != nil || !hasValidNames || !isWithin(age, maxAge.Milliseconds()) || !isWithin(rank, maxRank) {
			return errInvalid
		}
		e.Hash, e.Rank = binary.BigEndian.Uint64(hash), rank
		e.IsAssigned, e.IsDelayed = flags&flagAssigned != 0, flags&flagDelayed != 0
		e.LastUse = now.UnixNano() - age*int64(time.Millisecond)
		each(e)
	}
	return nil
}

func isWithin(n, limit int64) bool { return -limit <= n && n <= limit }
