package mux

import (
	"encoding/binary"
	"io"
	"sync/atomic"
	"syscall"
	"time"

	pool "github.com/libp2p/go-buffer-pool"
)

const chunkHeader = 2 // bytes: size of the length in front of a chunk

// clientConn is the connection of one client in a link. It has the methods of a *net.TCPConn
// that a relay needs.
//
// Data from the backend is sent in chunks, each with its length in front. A chunk of length 0
// means that the backend has reset its connection. The stream itself is not reset then, because
// that would discard data that the client has not read yet.
type clientConn struct {
	*stream
	chunked      bool              // data to read comes in chunks
	chunkLeft    int               // bytes of the current chunk that were not read yet
	length       [chunkHeader]byte // of the next chunk
	lengthRead   int               // bytes of length; a deadline may pass between them
	resetOnClose atomic.Bool       // set by SetLinger(0)
	clientEnded  atomic.Bool       // the client has closed its writing side, and the backend knows it
	gated        *gatedRequest     // nil if it has passed no gate
	handshake    *time.Timer       // see limitHandshake; may be nil
	slot         heldSlot
}

// Peer returns the name of the POP at the other end of the link.
func (c *clientConn) Peer() string { return c.link.peer.name }

// SetLinger makes Close reset the connection if seconds is 0, as for a *net.TCPConn. All other
// values mean a normal Close.
func (c *clientConn) SetLinger(seconds int) error {
	c.resetOnClose.Store(seconds == 0)
	return nil
}

// Close closes both directions, like Close of a *net.TCPConn: the peer receives all data that was
// written, and gets a reset if it still sends.
func (c *clientConn) Close() error {
	if !c.resetOnClose.Load() {
		_ = c.CloseWrite() // fails if the connection has been reset
	}
	c.close()
	return nil
}

// Read reads data from the peer. It returns ECONNRESET if the backend has reset its connection.
func (c *clientConn) Read(b []byte) (int, error) {
	if c.chunked {
		if err := c.nextChunk(); err != nil {
			return 0, err
		}
		b = b[:min(len(b), c.chunkLeft)]
	}
	n, err := c.stream.Read(b)
	c.chunkLeft -= n // not used without chunks
	c.link.mux.bytesIn.Add(uint64(n))
	return n, err
}

// nextChunk reads the length of the next chunk if the current one was read completely. It returns
// ECONNRESET if the backend has reset its connection.
func (c *clientConn) nextChunk() error {
	if c.chunkLeft > 0 {
		return nil
	}
	for c.lengthRead < chunkHeader {
		n, err := c.stream.Read(c.length[c.lengthRead:])
		if err != nil {
			return err
		}
		c.lengthRead += n
	}
	if c.chunkLeft = int(binary.BigEndian.Uint16(c.length[:])); c.chunkLeft == 0 {
		return syscall.ECONNRESET
	}
	c.lengthRead = 0
	return nil
}

// writeChunk sends b as a chunk. It writes the length into the first chunkHeader bytes of b; the
// data comes after them.
func (c *clientConn) writeChunk(b []byte) error {
	c.stopHandshakeTimer()
	if c.gated != nil {
		c.gated.onBackendData()
	}
	size := len(b) - chunkHeader
	binary.BigEndian.PutUint16(b, uint16(size))
	_, err := c.stream.Write(b)
	c.link.mux.bytesOut.Add(uint64(size))
	return err
}

// Write sends b to the peer.
func (c *clientConn) Write(b []byte) (int, error) {
	n, err := c.stream.Write(b)
	c.link.mux.bytesOut.Add(uint64(n))
	return n, err
}

// WriteTo copies data from the peer to w until the peer has closed its writing side. It holds no
// buffer while it waits for data.
func (c *clientConn) WriteTo(w io.Writer) (written int64, err error) {
	for err == nil {
		var n int
		if n, err = c.awaitData(); err == nil {
			n, err = c.copyOnce(w, min(n, maxWrite))
			written += int64(n)
		}
	}
	if err == io.EOF {
		err = nil
	}
	return written, err
}

// copyOnce copies at most size bytes to w. Its buffer counts as the link's memory, because w may block.
func (c *clientConn) copyOnce(w io.Writer, size int) (int, error) {
	buf := pool.Get(size)
	defer pool.Put(buf)
	c.link.charge(cap(buf))
	defer c.link.charge(-cap(buf))
	n, err := c.Read(buf)
	if err != nil {
		return 0, err
	}
	return w.Write(buf[:n])
}
