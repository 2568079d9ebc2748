package reactor

import (
	"bytes"
	"testing"

	"pgregory.net/rapid"
)

// stepUntilIdle calls Step until it returns something other than More.
func (w *fakeSockets) stepUntilIdle(p *Pair) Status {
	for range 10000 {
		w.reportEdges(p)
		before := w.calls
		status := p.Step(w, 16)
		if n := w.calls - before; n > 30 {
			w.t.Fatalf("%d calls in one turn of 16 bytes each way", n)
		}
		if status == Idle {
			if before = w.calls; p.Step(w, 16) != Idle || w.calls > before {
				w.t.Fatal("calls though nothing has happened")
			}
		}
		if status != More {
			return status
		}
	}
	w.t.Fatal("turns without end")
	return 0
}

// checkIdle checks what holds whenever a pair waits.
func (w *fakeSockets) checkIdle(p *Pair) {
	for from, to := range [2]int{1, 0} {
		src, dst := &w.peers[from], &w.peers[to]
		if !bytes.HasPrefix(src.sent, dst.received) {
			w.t.Fatalf("%d got %q of %q", to, dst.received, src.sent)
		}
		flight := src.read - len(dst.received)
		if flight > 20 {
			w.t.Fatalf("%d bytes in flight, want at most a pipe's 20", flight)
		}
		if dst.room > 0 && !dst.writeBlocked && !dst.rst && !src.rst && flight > 0 {
			w.t.Fatalf("%d bytes for %d held while it takes them", flight, to)
		}
		if dst.room > 0 && src.arrived > src.read && !dst.rst && !src.rst {
			w.t.Fatalf("%d bytes of %d unread while %d takes them", src.arrived-src.read, from, to)
		}
		if dst.finReceived && (!src.fin || len(dst.received) < len(src.sent)) {
			w.t.Fatalf("%d was sent a FIN after %d of %d bytes", to, len(dst.received), len(src.sent))
		}
	}
	if lent := w.buffers + len(w.pipes); p.Holds() != (lent > 0) || lent > 2 {
		w.t.Fatalf("%d buffers and %d pipes lent; in flight: %v", w.buffers, len(w.pipes), p.Holds())
	}
}

// testPair simulates random events and checks that the pair ends as its sockets did.
func testPair(t rapid.TB, draw draw) {
	w := &fakeSockets{t: t, draw: draw, pipes: map[Pipe][]byte{}, nextFD: 10}
	w.noPipes, w.unfit = draw(0, 1, "no pipes") == 1, draw(0, 1, "unfit") == 1
	for fd := range w.peers {
		for i := range draw(0, 300, "sent") {
			w.peers[fd].sent = append(w.peers[fd].sent, byte(i*(3+2*fd)))
		}
	}
	var p Pair
	p.Init(0)
	p.Join(1)
	if early := min(draw(0, 8, "early"), len(w.peers[0].sent)); early > 0 {
		w.peers[0].arrived, w.peers[0].read = early, early
		p.Preload(w, w.peers[0].sent[:early])
	}
	status := w.stepUntilIdle(&p)
	for range draw(0, 150, "happenings") {
		if status != Idle {
			break
		}
		w.randomEvent(draw(0, 1, "to"))
		if draw(0, 1, "seen") == 1 {
			status = w.stepUntilIdle(&p)
			w.checkIdle(&p)
		}
	}
	for range 100 { // now everything arrives and every socket accepts it
		if status != Idle {
			break
		}
		for fd := range w.peers {
			w.finish(fd)
		}
		status = w.stepUntilIdle(&p)
	}
	w.checkEnd(&p, status)
}

// checkEnd checks that the status and the delivered bytes match what the peers did.
func (w *fakeSockets) checkEnd(p *Pair, status Status) {
	client, backend := &w.peers[0], &w.peers[1]
	in, out := p.Bytes()
	if in != int64(len(backend.received)) || out != int64(len(client.received)) {
		w.t.Fatalf("counted %d in, %d out; delivered %d, %d", in, out, len(backend.received), len(client.received))
	}
	switch {
	case status == Closed:
		if !bytes.Equal(client.received, backend.sent) || !bytes.Equal(backend.received, client.sent) {
			w.t.Fatalf("closed with %d of %d bytes in, %d of %d out", in, len(client.sent), out, len(backend.sent))
		}
	case status == ClientBroke && client.rst:
	case status == BackendBroke && backend.rst:
	case status == BackendGone && backend.rst && client.finReceived && bytes.Equal(client.received, backend.sent):
	default:
		w.t.Fatalf("ended with status %d; reset: client %v, backend %v", status, client.rst, backend.rst)
	}
	p.Release(w)
	if w.buffers != 0 || len(w.pipes) != 0 {
		w.t.Fatalf("%d buffers and %d pipes not given back", w.buffers, len(w.pipes))
	}
}

func TestPair(t *testing.T) { rapid.Check(t, func(t *rapid.T) { testPair(t, drawByRapid(t)) }) }

func FuzzPair(f *testing.F) {
	addSeeds(f)
	f.Fuzz(func(t *testing.T, moves []byte) { testPair(t, drawFromBytes(moves)) })
}

// A turn ends after the given number of bytes, and the next one continues.
func TestTurn(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const size = 1000
		w := &fakeSockets{t: t, pipes: map[Pipe][]byte{}, nextFD: 10, noPipes: rapid.Bool().Draw(t, "no pipes")}
		for fd := range w.peers {
			w.peers[fd] = peer{sent: make([]byte, size), arrived: size, room: size, edges: Readable}
		}
		var p Pair
		p.Init(0)
		p.Join(1)
		w.reportEdges(&p)
		for last := int64(0); last < size; {
			status := p.Step(w, 16)
			in, out := p.Bytes()
			if in != out || in-last > 16+20 || in <= last || status != More && in < size {
				t.Fatalf("status %d after %d and %d bytes, of which %d before this turn", status, in, out, last)
			}
			last = in
		}
	})
}

// If a backend resets the connection after its FIN was forwarded, nothing is lost.
func TestBackendGone(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := &fakeSockets{t: t, pipes: map[Pipe][]byte{}, nextFD: 10}
		w.peers[1] = peer{sent: []byte("answer"), arrived: 6, fin: true, edges: Readable | Finished}
		w.peers[0].room = 100
		var p Pair
		p.Init(0)
		p.Join(1)
		if status := w.stepUntilIdle(&p); status != Idle || !w.peers[0].finReceived || !p.Half() {
			t.Fatalf("status %d, half-close passed on: %v", status, w.peers[0].finReceived)
		}
		w.peers[1].rst = true
		w.peers[1].edges = Readable | Writable | Finished | Failed
		if status := w.stepUntilIdle(&p); status != BackendGone {
			t.Fatalf("status %d, want BackendGone", status)
		}
	})
}
