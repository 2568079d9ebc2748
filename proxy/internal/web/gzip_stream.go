package web

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"runtime"
	"sync"

	"github.com/klauspost/compress/flate"
)

// This file compresses any number of bodies with a fixed number of compressors.
//
//	s := pool.Open()
//	defer s.Close()
//	encoded := s.Encode(piece, isLast)
//
// Each piece is flushed, so a compressor holds no data between two calls, only the history that makes the next piece
// shorter. Streams can therefore share a compressor: one that finds another's history there begins without any.
// A stream that waits for a slow peer blocks no other, and has no buffer of its own.

// GzipCompressors is the number of compressors of a GzipPool. Each takes 1 MB while a stream is open on it.
var GzipCompressors = min(8*runtime.GOMAXPROCS(0), maxCompressors)

const maxCompressors = 64

const level = 5

// header begins a gzip stream without a name or a time (RFC 1952).
const header = "\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\xff"

// GzipPool holds the compressors. The zero value is ready. It is safe for concurrent use.
type GzipPool struct {
	idle sync.Pool // of *compressor

	mu    sync.Mutex
	slots [maxCompressors]slot
}

type slot struct {
	compressor *compressor // nil without streams
	streams    int
}

type compressor struct {
	mu      sync.Mutex
	deflate *flate.Writer // writes to out
	out     bytes.Buffer
	last    *GzipStream // deflate has its history
}

// GzipStream is one gzip stream. It is not safe for concurrent use.
type GzipStream struct {
	pool       *GzipPool
	slot       *slot
	compressor *compressor
	size       int64
	crc        uint32
}

// Open begins a stream on the compressor with the fewest streams.
func (p *GzipPool) Open() *GzipStream {
	p.mu.Lock()
	defer p.mu.Unlock()
	best := &p.slots[0]
	for i := 1; i < GzipCompressors && best.streams > 0; i++ {
		if p.slots[i].streams < best.streams {
			best = &p.slots[i]
		}
	}
	if best.streams++; best.compressor == nil {
		if best.compressor, _ = p.idle.Get().(*compressor); best.compressor == nil {
			best.compressor = new(compressor)
		}
	}
	return &GzipStream{pool: p, slot: best, compressor: best.compressor}
}

// Encode returns the next bytes of the stream, from which all of piece can be decoded. It overwrites piece, up to its
// capacity. The last piece ends the stream, and may be empty.
func (s *GzipStream) Encode(piece []byte, isLast bool) []byte {
	if len(piece) == 0 && !isLast {
		return nil
	}
	c := s.compressor
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.deflate == nil {
		c.deflate, _ = flate.NewWriter(&c.out, level) // the level is valid
	} else if c.last != s {
		c.deflate.Reset(&c.out)
	}
	c.last = s
	if c.out.Reset(); s.size == 0 {
		c.out.WriteString(header)
	}
	s.size, s.crc = s.size+int64(len(piece)), crc32.Update(s.crc, crc32.IEEETable, piece)
	_, _ = c.deflate.Write(piece) // a buffer takes everything
	if !isLast {
		_ = c.deflate.Flush()
		return append(piece[:0], c.out.Bytes()...)
	}
	_ = c.deflate.Close()
	encoded := binary.LittleEndian.AppendUint32(append(piece[:0], c.out.Bytes()...), s.crc)
	return binary.LittleEndian.AppendUint32(encoded, uint32(s.size))
}

// Size returns the number of bytes that were given to Encode.
func (s *GzipStream) Size() int64 { return s.size }

// Close gives the compressor back. It does not end the stream, so a decoder notices a missing last piece. It is safe to call twice.
func (s *GzipStream) Close() {
	if s.slot == nil {
		return
	}
	s.pool.mu.Lock()
	defer s.pool.mu.Unlock()
	if s.slot.streams--; s.slot.streams == 0 {
		s.pool.idle.Put(s.compressor)
		s.slot.compressor = nil
	}
	s.slot = nil
}
