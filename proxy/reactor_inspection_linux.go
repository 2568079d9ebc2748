package proxy

// inspectedChunks is the number of chunks of connections that a worker checks before it serves its
// clients again.
const inspectedChunks = 4

// inspect checks some of the worker's connections, from this chunk on. It leaves the others to a
// later message.
func (w *worker) inspect(v *inspection, chunk int) {
	w.inspectBuf = w.inspectBuf[:0]
	more := true
	for n := 0; n < inspectedChunks && more; n++ {
		more = w.conns.EachIn(chunk, func(_ uint32, c *conn) {
			if c.phase < relaying { // the connection has no backend yet
				return
			}
			in, out := c.pair.Bytes()
			found := c.connection(in, out)
			if !v.matches(&found) {
				return
			}
			w.inspectBuf = append(w.inspectBuf, found)
			if v.endReason != endOpen {
				w.end(c, v.endReason, true)
			}
		})
		chunk++
	}
	if len(w.inspectBuf) > 0 {
		v.add(w.inspectBuf)
	}
	if !more || !w.enqueue(message{inspection: v, chunk: chunk}) {
		v.pending.Done()
	}
}

// inspect makes all workers check their connections.
func (gs *groups) inspect(v *inspection) {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	for g := range gs.all {
		for _, w := range g.workers {
			v.pending.Add(1)
			if !w.enqueue(message{inspection: v}) {
				v.pending.Done() // the worker has stopped, so it has no connections
			}
		}
	}
}
