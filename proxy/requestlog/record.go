package requestlog

import (
	"encoding/binary"
	"hash/crc32"
	"iter"
	"time"
	"unsafe"
)

// A record is a request in the ring or in the file: a mark, the length (2 bytes) and the CRC (4 bytes) of the fields,
// and the fields. A later version may append fields.
type record []byte

const (
	mark       = 0xE1
	headerSize = 7
	maxRecord  = 4 << 10 // more than all fields at their limits

	maxText    = 256 // bytes of a path, a cause or a user
	maxName    = 100 // bytes of the other texts
	maxGivenUp = 5
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// appendRecord appends the record of r to b. It does not allocate if b has room for maxRecord bytes.
func appendRecord(b []byte, r *Request) []byte {
	return endRecord(appendFields(beginRecord(b), r), len(b))
}

func beginRecord(b []byte) []byte { return append(b, mark, 0, 0, 0, 0, 0, 0) }

// endRecord sets the length and the CRC of the last record, which begins at start.
func endRecord(b []byte, start int) []byte {
	fields := b[start+headerSize:]
	binary.LittleEndian.PutUint16(b[start+1:], uint16(len(fields)))
	binary.LittleEndian.PutUint32(b[start+3:], crc32.Checksum(fields, castagnoli))
	return b
}

func appendFields(b []byte, r *Request) []byte {
	givenUp, failed := r.GivenUp, int64(0)
	if n := len(givenUp); n > maxGivenUp { // the last one says why the request has failed
		givenUp = append(givenUp[:maxGivenUp-1:maxGivenUp-1], givenUp[n-1])
	}
	if r.Failed {
		failed = 1
	}
	for _, n := range [...]int64{r.Time.UnixMicro(), int64(r.Status), failed, r.BytesIn, r.BytesOut, int64(len(givenUp)),
		r.Took.micros(), r.ForClient.micros(), r.ForPlace.micros(), r.ForApp.micros(), r.Stream.micros()} {
		b = binary.AppendUvarint(b, uint64(n))
	}
	b, _ = r.Client.WithZone("").AppendBinary(append(b, byte(r.Client.BitLen()/8))) // never fails
	for _, name := range r.names() {
		b = appendText(b, *name, maxName)
	}
	b = appendText(appendText(b, r.Path, maxText), r.Cause, maxText)
	for _, try := range givenUp {
		b = binary.AppendUvarint(appendText(appendText(b, try.Backend, maxName), try.Cause, maxText), uint64(try.Took.micros()))
	}
	b = appendText(b, r.User, maxText)
	if r.Home == "" && r.Match == "" && !r.AwaitedStart { // most requests have none of them, and a reader takes missing fields for zero
		return b
	}
	b = binary.AppendUvarint(appendText(b, r.Home, maxName), uint64(r.AtHome.micros()))
	b = appendText(b, r.Match, maxName)
	if r.AwaitedStart {
		return append(b, 1)
	}
	return b
}

// names returns the short texts in the order of a record.
func (r *Request) names() [11]*string {
	return [...]*string{&r.ID, &r.Country, &r.Method, &r.Host, &r.Site, &r.Route, &r.App, &r.Cache, &r.Backend, &r.Via, &r.Reason}
}

func appendText(b []byte, s string, limit int) []byte {
	s = s[:min(len(s), limit)]
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// decode sets r to the request of the record. The texts of r share the record's memory, so that a search makes no
// garbage: they are valid only while the record stays unchanged.
func (rec record) decode(r *Request) {
	f := fieldReader(rec[headerSize:])
	*r = Request{Time: time.UnixMicro(f.number()).UTC(), Status: int(f.number()), Failed: f.number() == 1, BytesIn: f.number(), BytesOut: f.number()}
	givenUp := min(f.number(), maxGivenUp)
	r.Took, r.ForClient, r.ForPlace, r.ForApp, r.Stream = f.millis(), f.millis(), f.millis(), f.millis(), f.millis()
	_ = r.Client.UnmarshalBinary(f.bytes()) // stays invalid if it fails
	for _, name := range r.names() {
		*name = f.text()
	}
	r.Method, r.Host, r.Path, r.Cause = Escape(r.Method), Escape(r.Host), Escape(f.text()), Escape(f.text())
	for range givenUp {
		r.GivenUp = append(r.GivenUp, Try{Backend: f.text(), Cause: Escape(f.text()), Took: f.millis()})
	}
	r.User, r.Home, r.AtHome, r.Match = f.text(), f.text(), f.millis(), f.text()
	r.AwaitedStart = f.number() == 1
}

// fieldReader reads the fields of a record. After their end it returns zero values.
type fieldReader []byte

func (f *fieldReader) number() int64 {
	n, size := binary.Uvarint(*f)
	*f = (*f)[max(size, 0):]
	return int64(n)
}

func (f *fieldReader) bytes() (b []byte) {
	n := uint64(f.number())
	n = min(n, uint64(len(*f)))
	b, *f = (*f)[:n], (*f)[n:]
	return b
}

func (f *fieldReader) text() string {
	b := f.bytes()
	return unsafe.String(unsafe.SliceData(b), len(b))
}

func (f *fieldReader) millis() Millis { return Millis(f.number()) / 1000 }

// splitRecords is a bufio.SplitFunc. It skips bytes that are no record, such as the rest of an interrupted write.
func splitRecords(data []byte, atEOF bool) (advance int, token []byte, err error) {
	for ; advance+headerSize <= len(data); advance++ {
		rest := data[advance:]
		size := headerSize + int(binary.LittleEndian.Uint16(rest[1:]))
		switch {
		case rest[0] != mark || size > maxRecord:
		case size > len(rest) && !atEOF:
			return advance, nil, nil
		case size <= len(rest) && crc32.Checksum(rest[headerSize:size], castagnoli) == binary.LittleEndian.Uint32(rest[3:]):
			return advance + size, rest[:size], nil
		}
	}
	return advance, nil, nil
}

// records returns the records in b, each with its request. The request is valid until the next one.
func records(b []byte) iter.Seq2[record, *Request] {
	return func(yield func(record, *Request) bool) {
		var r Request
		for {
			n, rec, _ := splitRecords(b, true)
			if rec == nil {
				return
			}
			record(rec).decode(&r)
			if b = b[n:]; !yield(rec, &r) {
				return
			}
		}
	}
}

// appendUnexpired appends the records of b that have ended after cutoff. to may be b[:0].
func appendUnexpired(to, b []byte, cutoff time.Time) []byte {
	for rec, r := range records(b) {
		if r.end().After(cutoff) {
			to = append(to, rec...)
		}
	}
	return to
}
