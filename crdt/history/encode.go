package history

import (
	"bytes"
	"compress/flate"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/edgeproxy/edgeproxy/crdt"
)

const (
	// maxPartBytes is the maximum size of a part in bytes. It leaves room for the rest of the record
	// that contains it.
	maxPartBytes = crdt.MaxRecord - 4<<10
	// batchBytes is the number of bytes that are compressed at once. Compression reduces them to
	// about a fifth.
	batchBytes = 100 << 10
	// maxDecodedBytes is the maximum size of a decompressed part. It limits the memory for a
	// damaged or malicious one.
	maxDecodedBytes = 4 << 20
)

// Encoder encodes rows into compressed parts, each small enough for a record of package crdt. The
// zero value is ready to use.
type Encoder struct {
	text  []byte // encoded rows that are in no part yet
	ends  []int  // end of each of these rows in text
	parts [][]byte
}

// Add encodes a row. It does not keep a reference to it.
func (e *Encoder) Add(r *Row) {
	e.text = r.append(e.text)
	if e.ends = append(e.ends, len(e.text)); len(e.text) >= batchBytes {
		e.compress()
	}
}

// Parts returns the parts with all rows that were added since the last call.
func (e *Encoder) Parts() [][]byte {
	if len(e.ends) > 0 {
		e.compress()
	}
	parts := e.parts
	e.parts = nil
	return parts
}

// compress compresses the rows in text into parts.
func (e *Encoder) compress() {
	e.parts = append(e.parts, compressRows(e.text, 0, e.ends)...)
	e.text, e.ends = e.text[:0], e.ends[:0]
}

// compressors contains compressors for reuse, because a new one allocates a megabyte.
var compressors = sync.Pool{New: func() any {
	w, _ := flate.NewWriter(nil, flate.BestSpeed) // fails for unknown levels only
	return w
}}

// compressRows compresses the rows of text from from to the last of ends. If the result is too
// large for a part, it divides the rows into two halves. The cells of a single row that is too
// large are left out, and TooLong is set.
func compressRows(text []byte, from int, ends []int) [][]byte {
	var out bytes.Buffer
	w := compressors.Get().(*flate.Writer)
	w.Reset(&out)
	_, _ = w.Write(text[from:ends[len(ends)-1]]) // a bytes.Buffer returns no error
	_ = w.Close()
	compressors.Put(w)
	if out.Len() <= maxPartBytes {
		return [][]byte{out.Bytes()}
	}
	if len(ends) == 1 {
		rows, err := decodeRows(text[from:ends[0]])
		if err != nil {
			return nil // cannot happen: it was encoded by this package
		}
		rows[0].TooLong, rows[0].Cells = true, nil
		short := rows[0].append(nil)
		return compressRows(short, 0, []int{len(short)})
	}
	half := len(ends) / 2
	return append(compressRows(text, from, ends[:half]), compressRows(text, ends[half-1], ends[half:])...)
}

const (
	flagExisted = 1 << iota
	flagExists
	flagTooLong
)

// append appends the encoding of the row: six values for the row and four for each cell.
func (r *Row) append(b []byte) []byte {
	flags := int64(0)
	if r.Existed {
		flags |= flagExisted
	}
	if r.Exists {
		flags |= flagExists
	}
	if r.TooLong {
		flags |= flagTooLong
	}
	b = crdt.TextValue(r.Table).Append(b)
	b = r.Key.Append(b)
	for _, n := range []int64{int64(r.Time), int64(r.Before), flags, int64(len(r.Cells))} {
		b = crdt.IntValue(n).Append(b)
	}
	for _, c := range r.Cells {
		b = crdt.TextValue(c.Column).Append(b)
		b = c.Old.Append(b)
		b = c.New.Append(b)
		b = crdt.IntValue(int64(c.OldTime)).Append(b)
	}
	return b
}

var errDamaged = errors.New("the history entry is damaged: its changed rows cannot be read")

// Decode returns the rows of a part. It returns an error if the part is damaged.
func Decode(part []byte) ([]Row, error) {
	text, err := new(Searcher).decompress(part)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errDamaged, err)
	}
	return decodeRows(text)
}

// Searcher searches many parts with the same memory. The zero value is ready to use.
type Searcher struct {
	compressed bytes.Reader
	reader     io.Reader
	text       bytes.Buffer
}

// Contains reports whether v may be a table, a key or a value in the rows of a part.
func (s *Searcher) Contains(part []byte, v crdt.Value) bool {
	rows, err := s.decompress(part)
	return err == nil && bytes.Contains(rows, v.Append(make([]byte, 0, 64)))
}

// decompress returns the encoded rows of a part. They are valid until the next call.
func (s *Searcher) decompress(part []byte) ([]byte, error) {
	s.compressed.Reset(part)
	s.text.Reset()
	if s.reader == nil {
		s.reader = flate.NewReader(&s.compressed)
	} else if err := s.reader.(flate.Resetter).Reset(&s.compressed, nil); err != nil {
		return nil, err
	}
	_, err := s.text.ReadFrom(io.LimitReader(s.reader, maxDecodedBytes))
	return s.text.Bytes(), err
}

// decodeRows decodes rows that append has encoded.
func decodeRows(text []byte) ([]Row, error) {
	values, err := crdt.Key{PK: string(text)}.Columns() // this decodes any list of values
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errDamaged, err)
	}
	d := decoder{values: values}
	var rows []Row
	for len(d.values) > 0 && !d.failed {
		r := Row{Table: d.text(), Key: d.value(), Time: crdt.Time(d.int()), Before: crdt.Time(d.int())}
		flags := d.int()
		r.Existed, r.Exists, r.TooLong = flags&flagExisted != 0, flags&flagExists != 0, flags&flagTooLong != 0
		for n := d.int(); n > 0 && !d.failed; n-- {
			r.Cells = append(r.Cells, Cell{Column: d.text(), Old: d.value(), New: d.value(), OldTime: crdt.Time(d.int())})
		}
		rows = append(rows, r)
	}
	if d.failed {
		return nil, errDamaged
	}
	return rows, nil
}

// decoder reads a list of values. If a value is missing or of another type, it sets failed and
// returns zero.
type decoder struct {
	values []crdt.Value
	failed bool
}

func (d *decoder) value() (v crdt.Value) {
	if len(d.values) == 0 {
		d.failed = true
		return v
	}
	v, d.values = d.values[0], d.values[1:]
	return v
}

func (d *decoder) int() int64 {
	n, ok := d.value().Any().(int64)
	d.failed = d.failed || !ok
	return n
}

func (d *decoder) text() string {
	s, ok := d.value().Any().(string)
	d.failed = d.failed || !ok
	return s
}
