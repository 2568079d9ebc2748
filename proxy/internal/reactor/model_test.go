package reactor

import (
	"math/rand/v2"
	"testing"

	"pgregory.net/rapid"
)

// draw returns a number from lo to hi, chosen by rapid or by a fuzzer.
type draw func(lo, hi int, what string) int

func drawByRapid(t *rapid.T) draw {
	return func(lo, hi int, what string) int { return rapid.IntRange(lo, hi).Draw(t, what) }
}

// drawFromBytes uses as few bytes for a number as possible, so that a fuzzer that changes one
// byte changes one number. When the bytes are used up, every number is lo.
func drawFromBytes(b []byte) draw {
	return func(lo, hi int, _ string) int {
		v := 0
		for span := hi - lo; span > 0 && len(b) > 0; span >>= 8 {
			v, b = v<<8|int(b[0]), b[1:]
		}
		return lo + v%(hi-lo+1)
	}
}

// addSeeds adds some long inputs to start from.
func addSeeds(f *testing.F) {
	for i := range byte(12) {
		b := make([]byte, 64<<(i%4))
		_, _ = rand.NewChaCha8([32]byte{i}).Read(b)
		f.Add(b)
	}
}

// peer is the remote end of one of the pair's sockets, and the kernel in between.
type peer struct {
	sent          []byte // all that it sends
	arrived       int    // bytes of sent that have reached the socket
	read          int    // bytes of sent that the pair has read
	fin           bool   // its FIN follows them
	rst           bool
	urgent        bool // it has urgent data at urgentAt in sent
	urgentAt      int
	resetReported bool // a call has returned the reset

	room         int    // bytes that the socket accepts now
	writeBlocked bool   // a write would have blocked: new room is an edge
	received     []byte // what it has received
	finReceived  bool   // the pair's FIN has arrived
	edges        Readiness
}

// fakeSockets implements Sockets. The test decides what each call returns.
type fakeSockets struct {
	t       rapid.TB
	draw    draw
	peers   [2]peer // by descriptor
	pipes   map[Pipe][]byte
	buffers int
	nextFD  int32
	noPipes bool
	unfit   bool
	calls   int
	signals int // that were pending at reads of the current urgent data
	scratch [8]byte
}

// readLimit returns up to where one read gets: it stops before urgent data.
func (p *peer) readLimit() int {
	if p.urgent {
		return min(p.arrived, p.urgentAt)
	}
	return p.arrived
}

// atUrgent reports whether urgent data is next.
func (p *peer) atUrgent() bool { return p.urgent && p.read == p.urgentAt }

func (w *fakeSockets) Read(fd int32, b []byte) (int, Outcome) {
	w.calls++
	p := &w.peers[fd]
	if p.atUrgent() {
		if w.signals < maxUrgentReads-1 && w.draw(0, 2, "signal") == 0 {
			w.signals++
			return 0, Wait // whatever follows, because a signal is pending
		}
		p.urgent, w.signals = false, 0 // a read skips it
	}
	switch n := copy(b, p.sent[p.read:p.readLimit()]); {
	case n > 0:
		p.read += n
		return n, Moved
	case p.rst && !p.resetReported && !p.fin:
		p.resetReported = true
		return 0, Broken
	case p.fin || p.rst: // a reset that was already returned looks like an end
		return 0, End
	}
	return 0, Wait
}

func (w *fakeSockets) Write(fd int32, b []byte) (int, Outcome) {
	w.calls++
	p := &w.peers[fd]
	if p.finReceived {
		w.t.Fatalf("written to %d after its FIN", fd)
	}
	if p.rst {
		p.resetReported = true
		return 0, Broken
	}
	n := min(len(b), p.room)
	if n == 0 {
		p.writeBlocked = true
		return 0, Wait
	}
	p.room -= n
	p.received = append(p.received, b[:n]...)
	return n, Moved
}

func (w *fakeSockets) Fill(pipe Pipe, fd int32) (int, Outcome) {
	if w.unfit {
		return 0, Unfit
	}
	if len(w.pipes[pipe]) > 0 {
		w.t.Fatal("filled a pipe that holds bytes")
	}
	if p := &w.peers[fd]; p.atUrgent() && !p.rst {
		w.calls++
		if p.fin {
			return 0, End
		}
		return 0, Wait
	}
	b := make([]byte, 20)
	n, out := w.Read(fd, b)
	w.pipes[pipe] = b[:n]
	return n, out
}

func (w *fakeSockets) Drain(pipe Pipe, n int, fd int32) (int, Outcome) {
	held := w.pipes[pipe]
	if n != len(held) {
		w.t.Fatalf("drain %d of a pipe with %d", n, len(held))
	}
	n, out := w.Write(fd, held)
	w.pipes[pipe] = held[n:]
	return n, out
}

func (w *fakeSockets) Shut(fd int32) Outcome {
	p := &w.peers[fd]
	if p.finReceived {
		w.t.Fatalf("two FINs to %d", fd)
	}
	p.finReceived = true
	if p.rst {
		return Broken
	}
	return Moved
}

func (w *fakeSockets) Scratch() []byte { return w.scratch[:] }
func (w *fakeSockets) Buffer() *[]byte { w.buffers++; b := make([]byte, len(w.scratch)); return &b }
func (w *fakeSockets) PutBuffer(*[]byte) {
	w.buffers--
}

func (w *fakeSockets) Pipe() (Pipe, bool) {
	if w.noPipes {
		return Pipe{}, false
	}
	w.nextFD++
	p := Pipe{w.nextFD, -w.nextFD}
	w.pipes[p] = nil
	return p, true
}

func (w *fakeSockets) PutPipe(p Pipe, left int) {
	if held, ok := w.pipes[p]; !ok || len(held) != left {
		w.t.Fatalf("a pipe with %d bytes given back with %d", len(held), left)
	}
	delete(w.pipes, p)
}

func (w *fakeSockets) drawAmount(what string) int {
	if w.draw(0, 1, "few") == 0 {
		return w.draw(1, 10, what)
	}
	return w.draw(1, 300, what)
}

// randomEvent changes something at a peer and records the edges that epoll would report.
func (w *fakeSockets) randomEvent(fd int) {
	p := &w.peers[fd]
	if p.rst {
		return
	}
	switch w.draw(0, 10, "happens") {
	case 0, 1, 2, 3: // bytes arrive
		if n := min(len(p.sent), p.arrived+w.drawAmount("bytes")); n > p.arrived {
			p.arrived = n
			p.edges |= Readable
		}
	case 4, 5, 6, 7:
		p.room += w.drawAmount("room")
		if p.writeBlocked {
			p.writeBlocked = false
			p.edges |= Writable
		}
	case 8:
		if p.arrived == len(p.sent) && !p.fin {
			p.fin = true
			p.edges |= Readable | Finished
		}
	case 9:
		if w.draw(0, 5, "reset") == 0 {
			p.rst = true
			p.edges |= Readable | Writable | Finished | Failed
		}
	case 10:
		if !p.fin { // of several only the last is urgent
			p.urgent, p.urgentAt = true, p.arrived // only the last urgent byte counts
			p.edges |= Urgent
		}
	}
}

// finish makes all remaining bytes and the FIN of a peer arrive, and makes room at it.
func (w *fakeSockets) finish(fd int) {
	p := &w.peers[fd]
	if p.rst {
		return
	}
	if p.arrived < len(p.sent) || !p.fin {
		p.arrived, p.fin = len(p.sent), true
		p.edges |= Readable | Finished
	}
	p.room += 50
	if p.writeBlocked {
		p.writeBlocked = false
		p.edges |= Writable
	}
}

// reportEdges gives the pair what epoll would report: the edges since the last call.
func (w *fakeSockets) reportEdges(p *Pair) {
	for fd := range w.peers {
		if w.peers[fd].urgent && w.peers[fd].edges != 0 {
			w.peers[fd].edges |= Urgent // reported as long as the data is there
		}
		p.Ready(Side(fd), w.peers[fd].edges)
		w.peers[fd].edges = 0
	}
}
