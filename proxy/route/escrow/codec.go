package escrow

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/edgeproxy/edgeproxy/internal/wire"
)

// Limits for received messages. Decode refuses larger values.
const (
	maxNameLen = 255     // bytes
	maxNames   = 4096    // POPs
	maxRights  = 1 << 32 // of one POP to one backend
	maxTerm    = 1 << 48 // one per microsecond for nine years
)

// Key identifies the kind of message and its backend. Of two messages with the same key to the same
// POP, the later replaces the earlier.
func (m Message) Key() string {
	if m.Claim != nil {
		return "c" + m.Claim.Backend
	}
	return "g" + m.Grant.Backend
}

// Append appends the encoded message to b, without To.
func (m Message) Append(b []byte) []byte {
	if c := m.Claim; c != nil {
		b = appendTerm(appendName(append(b, 'c'), c.Backend), c.Term)
		for _, n := range []uint64{c.Life, c.Seq, c.Grant, c.Ack, clampRights(c.Held), clampRights(c.Want)} {
			b = binary.AppendUvarint(b, n)
		}
		b = binary.AppendUvarint(appendFlags(b, c.Urgent), c.Version)
		b = binary.AppendUvarint(appendTerm(b, c.Kept.Term), c.Kept.Version)
		b = binary.AppendUvarint(appendEntries(b, c.Kept.Entries), uint64(len(c.Roster)))
		for _, name := range c.Roster {
			b = appendName(b, name)
		}
		return b
	}
	g := m.Grant
	b = appendTerm(appendName(append(b, 'g'), g.Backend), g.Term)
	for _, n := range []uint64{g.Seq, g.Life, g.Number, clampRights(g.Rights), clampRights(g.Limit)} {
		b = binary.AppendUvarint(b, n)
	}
	b = binary.AppendUvarint(appendFlags(b, g.Some, g.Short, g.Tight, g.Entries != nil), g.Version)
	if g.Entries != nil {
		b = appendEntries(b, g.Entries)
	}
	return b
}

func clampRights(n int64) uint64 { return uint64(min(max(n, 0), maxRights)) }

func appendName(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

func appendTerm(b []byte, t Term) []byte {
	return appendName(binary.AppendUvarint(binary.AppendUvarint(b, t.N), t.Life), t.Home)
}

func appendFlags(b []byte, flags ...bool) []byte {
	var bits byte
	for i, on := range flags {
		if on {
			bits |= 1 << i
		}
	}
	return append(b, bits)
}

func appendEntries(b []byte, entries map[string]Entry) []byte {
	b = binary.AppendUvarint(b, uint64(len(entries)))
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		e := entries[name]
		b = binary.AppendUvarint(binary.AppendUvarint(appendName(b, name), clampRights(e.Bound)), e.Life)
		b = binary.AppendUvarint(b, e.Voter)
	}
	return b
}

// decoder reads the fields of a message.
type decoder struct{ wire.Reader }

// Decode decodes a message that Append encoded. It returns an error if b is malformed or a value
// exceeds its limit. The message does not refer to b.
func Decode(b []byte) (m Message, err error) {
	d := &decoder{wire.Reader{Rest: b}}
	switch kind := d.Byte(); kind {
	case 'c':
		m.Claim = d.claim()
	case 'g':
		m.Grant = d.grant()
	default:
		d.Fail(fmt.Errorf("the other POP sent the unknown message kind %q", kind))
	}
	if len(d.Rest) > 0 {
		d.Fail(fmt.Errorf("the other POP sent %d extra bytes after the end of the message", len(d.Rest)))
	}
	if d.Err != nil {
		return Message{}, fmt.Errorf("invalid message from another POP about strict connection limits: %w", d.Err)
	}
	return m, nil
}

func (d *decoder) claim() *Claim {
	c := &Claim{Backend: d.name(), Term: d.term(), Life: d.Uvarint(), Seq: d.Uvarint(), Grant: d.Uvarint(), Ack: d.Uvarint(), Held: d.rights(), Want: d.rights()}
	c.Urgent = d.flags(1) != 0
	c.Version = d.Uvarint()
	c.Kept = Ledger{Term: d.term(), Version: d.Uvarint(), Entries: d.entries()}
	for range d.count(1) {
		c.Roster = append(c.Roster, d.name())
	}
	return c
}

func (d *decoder) grant() *Grant {
	g := &Grant{Backend: d.name(), Term: d.term(), Seq: d.Uvarint(), Life: d.Uvarint(), Number: d.Uvarint(), Rights: d.rights(), Limit: d.rights()}
	flags := d.flags(4)
	g.Some, g.Short, g.Tight = flags&1 != 0, flags&2 != 0, flags&4 != 0
	g.Version = d.Uvarint()
	if flags&8 != 0 {
		g.Entries = d.entries()
	}
	return g
}

func (d *decoder) uintUpTo(limit uint64) uint64 {
	v := d.Uvarint()
	if v > limit {
		d.Fail(fmt.Errorf("a number in the other POP's message, %d, exceeds the limit of %d", v, limit))
		return 0
	}
	return v
}

func (d *decoder) rights() int64 { return int64(d.uintUpTo(maxRights)) }

func (d *decoder) name() string { return string(d.Bytes(d.uintUpTo(maxNameLen))) }

func (d *decoder) term() Term { return Term{N: d.uintUpTo(maxTerm), Life: d.Uvarint(), Home: d.name()} }

func (d *decoder) flags(n int) byte {
	f := d.Byte()
	if f >= 1<<n {
		d.Fail(fmt.Errorf("the other POP's message has the invalid flags %x", f))
	}
	return f
}

// count reads the number of POPs that follow, each with at least size bytes. It refuses more than
// maxNames.
func (d *decoder) count(size int) int {
	n := d.Count(size)
	if n > maxNames {
		d.Fail(fmt.Errorf("the other POP's message lists %d POPs, but the limit is %d", n, maxNames))
		return 0
	}
	return n
}

func (d *decoder) entries() map[string]Entry {
	n := d.count(4)
	entries := make(map[string]Entry, n)
	for range n {
		name := d.name()
		entries[name] = Entry{Bound: d.rights(), Life: d.Uvarint(), Voter: d.Uvarint()}
	}
	return entries
}
