package web

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	pieceSize      = 32 << 10 // the most that is read or written of a body at once
	smallPieceSize = 4 << 10
	manyWriting    = 64        // with more connections in a write, slow downloads get small pieces
	maxPage        = 256 << 10 // a longer answer is a download
	fastClient     = 1 << 20   // bytes a second
)

var (
	pieces      = sync.Pool{New: func() any { return new([pieceSize]byte) }}
	smallPieces = sync.Pool{New: func() any { return new([smallPieceSize]byte) }}

	writing atomic.Int64 // connections of this process to which a piece is being written
)

// beginWrite counts the connection once, since the streams of HTTP/2 wait for each other even on a fast line.
func (c *Client) beginWrite() {
	if c.writes.Add(1) == 1 {
		writing.Add(1)
	}
}

func (c *Client) endWrite() {
	if c.writes.Add(-1) == 0 {
		writing.Add(-1)
	}
}

// takePiece returns a buffer for the next piece of an answer with this length. A write that waits for its client holds
// the piece and a TLS record. Small ones cost more CPU and compress badly, so only plain answers get them, while many wait.
func (x *exchange) takePiece(length int64) []byte {
	if writing.Load() > manyWriting && !x.isCompressed() && (length > maxPage || x.response.bytes.Load() > maxPage) && x.isSlow() {
		return smallPieces.Get().(*[smallPieceSize]byte)[:]
	}
	return pieces.Get().(*[pieceSize]byte)[:]
}

// isSlow reports whether the client has not proved fast. The added second discounts what the kernel takes at once.
func (x *exchange) isSlow() bool {
	return float64(x.response.bytes.Load()) < fastClient*(time.Since(x.started).Seconds()+1)
}

func releasePiece(piece []byte) {
	if len(piece) == smallPieceSize {
		smallPieces.Put((*[smallPieceSize]byte)(piece))
	} else {
		pieces.Put((*[pieceSize]byte)(piece))
	}
}
