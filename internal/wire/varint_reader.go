package wire

import (
	"encoding/binary"
	"errors"
)

// This file reads binary messages that consist of varints, and of data after its length. The
// messages can be malformed.
//
//	r := wire.Reader{Rest: message}
//	epoch := r.Uvarint()
//	node := string(r.Bytes(r.Uvarint()))
//	return r.Err

var errTruncated = errors.New("the data is truncated")

// Reader decodes a message. After the first error, all methods return zero values.
type Reader struct {
	Rest []byte // what has not been read yet; nil after an error
	Err  error  // the first error
}

// Fail records an error, unless err is nil or there is one already.
func (r *Reader) Fail(err error) {
	if r.Err == nil && err != nil {
		r.Err, r.Rest = err, nil
	}
}

// Bytes returns the next n bytes, which are part of the message and not a copy.
func (r *Reader) Bytes(n uint64) []byte {
	if n > uint64(len(r.Rest)) {
		r.Fail(errTruncated)
		return nil
	}
	data := r.Rest[:n:n]
	r.Rest = r.Rest[n:]
	return data
}

func (r *Reader) Byte() byte {
	if b := r.Bytes(1); b != nil {
		return b[0]
	}
	return 0
}

func (r *Reader) Uvarint() uint64 {
	v, n := binary.Uvarint(r.Rest)
	if !r.isShortest(n) {
		return 0
	}
	r.Rest = r.Rest[n:]
	return v
}

func (r *Reader) Varint() int64 {
	v, n := binary.Varint(r.Rest)
	if !r.isShortest(n) {
		return 0
	}
	r.Rest = r.Rest[n:]
	return v
}

// isShortest reports whether a varint could be read from n bytes and is the shortest encoding of
// its number. A second encoding would allow two keys for the same row in package crdt.
func (r *Reader) isShortest(n int) bool {
	if n <= 0 {
		r.Fail(errTruncated)
		return false
	}
	if n > 1 && r.Rest[n-1] == 0 {
		r.Fail(errors.New("the data is malformed: a number is not in its shortest encoding"))
		return false
	}
	return true
}

// Count reads the number of elements that follow, each of which has at least minSize bytes. It
// returns 0 and records an error if there is not enough data, so that a wrong number cannot make
// the caller allocate memory.
func (r *Reader) Count(minSize int) int {
	n := r.Uvarint()
	if n > uint64(len(r.Rest)/minSize) {
		r.Fail(errTruncated)
		return 0
	}
	return int(n)
}
