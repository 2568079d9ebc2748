package proxy

import "sync"

// bulkBuffers are for transfers to TLS clients, which cannot be spliced. One holds four records with their overhead.
var bulkBuffers = sync.Pool{New: func() any { return new(make([]byte, 4*bufferSize, 4*bufferSize+2048)) }}

// batchConn is the connection below a tlsConn.
type batchConn struct {
	replayConn

	mu    sync.Mutex // the reading goroutine writes too: alerts and key updates
	batch []byte     // if not nil, Write adds to it
}

func (c *batchConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.batch == nil {
		return c.connection.Write(b)
	}
	c.batch = append(c.batch, b...)
	return len(b), nil
}

// Write sends all records of b with one system call.
func (d *tlsConn) Write(b []byte) (int, error) {
	c, buf := d.plain, bulkBuffers.Get().(*[]byte)
	defer bulkBuffers.Put(buf)
	c.mu.Lock()
	c.batch = (*buf)[:0]
	c.mu.Unlock()
	_, err := d.Conn.Write(b)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil {
		_, err = c.connection.Write(c.batch)
	}
	if c.batch = nil; err != nil {
		return 0, err
	}
	return len(b), nil
}
