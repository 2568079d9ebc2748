package spool

import (
	"io"
	"sync"
)

const copySize = 32 << 10

var copyBuffers = sync.Pool{New: func() any { return new([copySize]byte) }}

// Copy is io.Copy with a buffer from a pool.
func Copy(to io.Writer, from io.Reader) error {
	buffer := copyBuffers.Get().(*[copySize]byte)
	defer copyBuffers.Put(buffer)
	_, err := io.CopyBuffer(to, from, buffer[:])
	return err
}

// Await waits until a body has bytes to read, so that the caller needs no buffer meanwhile. It returns the error of a
// body that has ended.
//
// It makes an empty read, which waits in net/http's bodies of HTTP/2, and in those with chunks. Other readers may return at once.
func Await(body io.Reader) error {
	_, err := body.Read(nil)
	return err
}

// CopyStream is Copy for a body that is mostly idle. It holds no buffer while it waits.
func CopyStream(to io.Writer, from io.Reader) error {
	var err error
	for err == nil {
		if err = Await(from); err == nil {
			err = copyPiece(to, from)
		}
	}
	if err == io.EOF {
		return nil
	}
	return err
}

// copyPiece copies the bytes of one read.
func copyPiece(to io.Writer, from io.Reader) error {
	buffer := copyBuffers.Get().(*[copySize]byte)
	defer copyBuffers.Put(buffer)
	n, readErr := from.Read(buffer[:])
	if n > 0 {
		if _, err := to.Write(buffer[:n]); err != nil {
			return err
		}
	}
	return readErr
}
