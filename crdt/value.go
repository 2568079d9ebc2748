package crdt

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"strconv"
	"unicode/utf8"

	"github.com/edgeproxy/edgeproxy/internal/wire"
)

// Kind is a storage class of SQLite.
type Kind uint8

const (
	Null Kind = iota
	Int
	Real
	Text
	Blob
)

// Value is the value of a column. The zero Value is NULL. Values can be compared with ==, which
// distinguishes 1 and 1.0.
type Value struct {
	kind Kind
	num  uint64 // the integer, or the bits of the float
	str  string // the text or blob
}

func IntValue(v int64) Value    { return Value{kind: Int, num: uint64(v)} }
func RealValue(v float64) Value { return Value{kind: Real, num: math.Float64bits(v)} }
func TextValue(v string) Value  { return Value{kind: Text, str: v} }
func BlobValue(v []byte) Value  { return Value{kind: Blob, str: string(v)} }

// ValueOf converts a column value as database/sql returns it: nil, int64, float64, string or
// []byte. It returns an error for other types, such as the bool and time.Time that drivers return
// for some declared column types.
func ValueOf(v any) (Value, error) {
	switch v := v.(type) {
	case nil:
		return Value{}, nil
	case int64:
		return IntValue(v), nil
	case float64:
		return RealValue(v), nil
	case string:
		return TextValue(v), nil
	case []byte:
		return BlobValue(v), nil
	}
	return Value{}, fmt.Errorf("cannot store the value: SQLite has no values of type %T", v)
}

func (v Value) Kind() Kind { return v.kind }

// Any returns the value as database/sql accepts it.
func (v Value) Any() any {
	switch v.kind {
	case Int:
		return int64(v.num)
	case Real:
		return math.Float64frombits(v.num)
	case Text:
		return v.str
	case Blob:
		return []byte(v.str)
	}
	return nil
}

// String returns the value as an SQL literal, except that text is quoted as in Go.
func (v Value) String() string {
	switch v.kind {
	case Int:
		return strconv.FormatInt(int64(v.num), 10)
	case Real:
		return strconv.FormatFloat(math.Float64frombits(v.num), 'g', -1, 64)
	case Text:
		return strconv.Quote(v.str)
	case Blob:
		return fmt.Sprintf("x'%x'", v.str)
	}
	return "NULL"
}

// Append appends the encoding of the value to b: the kind, then for integers a varint, for floats
// eight bytes, for text and blobs the length and the bytes. Every value has exactly one encoding.
func (v Value) Append(b []byte) []byte {
	b = append(b, byte(v.kind))
	switch v.kind {
	case Int:
		b = binary.AppendVarint(b, int64(v.num))
	case Real:
		b = binary.BigEndian.AppendUint64(b, v.num)
	case Text, Blob:
		b = appendString(b, v.str)
	}
	return b
}

// compare orders values by their encodings.
func (v Value) compare(w Value) int {
	if v == w {
		return 0
	}
	return bytes.Compare(v.Append(nil), w.Append(nil))
}

// value reads a value that Append has encoded.
func (r *reader) value() (v Value) {
	switch v.kind = Kind(r.Byte()); v.kind {
	case Null:
	case Int:
		v.num = uint64(r.Varint())
	case Real:
		if b := r.Bytes(8); b != nil {
			v.num = binary.BigEndian.Uint64(b)
		}
		if math.IsNaN(math.Float64frombits(v.num)) {
			r.Fail(errors.New("a replicated row has a number that is NaN (not a number), which SQLite stores as NULL"))
		}
	case Text:
		if v.str = r.string(); !utf8.ValidString(v.str) {
			r.Fail(errors.New("a text value in a replicated row is not UTF-8"))
		}
	case Blob:
		v.str = r.string()
	default:
		r.Fail(fmt.Errorf("a replicated row has an unknown kind of value %d", v.kind))
	}
	return v
}

// appendString appends the length of s and s to b.
func appendString(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// reader decodes values and records.
type reader struct{ wire.Reader }

func newReader(b []byte) *reader { return &reader{wire.Reader{Rest: b}} }

func (r *reader) string() string { return string(r.Bytes(r.Uvarint())) }
