// Package reactor computes what the epoll relay does next. A Pair copies bytes between two
// sockets, a Wheel holds timers, a Slab stores connections, and Polling decides how long to
// poll before sleeping.
//
//	var p reactor.Pair
//	p.Init(clientFD)
//	p.Join(backendFD)
//	p.Ready(reactor.Client, reactor.Readable) // events from epoll
//	switch p.Step(sockets, 1<<20) {           // reads, writes, forwards FINs
//	case reactor.More: // its turn is over: step other pairs first, then call Step again
//	case reactor.Closed, reactor.ClientBroke …: // close both sockets
//	}
//
// Step never blocks. If a socket would block, it returns, and continues there when that socket
// is ready. A pair borrows a buffer or a pipe only while it holds bytes that the receiver has
// not accepted. The package makes no system calls and reads no clock: sockets and times are
// arguments. Package proxy makes the system calls.
package reactor

// Side is one of the two sockets of a Pair.
type Side uint8

const (
	Client Side = iota
	Backend
)

// Readiness is a set of flags: what epoll has reported about a socket.
type Readiness uint8

const (
	Readable Readiness = 1 << iota // a read may return bytes or the end
	Writable                       // a write may accept bytes
	Finished                       // a FIN or reset has arrived: read until it shows up
	Failed                         // the connection was reset
	Urgent                         // it has or had urgent data (RFC 6093): reads stop before it, and pipes cannot pass it
)

// Outcome is the result of a call on a socket.
type Outcome uint8

const (
	Moved  Outcome = iota // the call moved the returned number of bytes
	Wait                  // the call would block
	End                   // a read reached the FIN
	Broken                // the connection was reset or failed in another way
	Unfit                 // this socket does not support pipes
)

// Pipe is a kernel pipe that splice moves bytes through. The zero value means no pipe:
// descriptor 0 is never the reading end of one.
type Pipe struct{ R, W int32 }

// Sockets are the system calls and buffers that a Pair uses. None of the methods may block.
type Sockets interface {
	Read(fd int32, b []byte) (int, Outcome)
	Write(fd int32, b []byte) (int, Outcome)
	Fill(p Pipe, fd int32) (int, Outcome)         // splices from the socket into the empty pipe
	Drain(p Pipe, n int, fd int32) (int, Outcome) // splices from the pipe, which holds n bytes, into the socket
	Shut(fd int32) Outcome                        // sends a FIN; returns Moved or Broken

	Scratch() []byte          // a buffer for one read; the next read overwrites it
	Buffer() *[]byte          // borrows a buffer at least as long as Scratch
	PutBuffer(*[]byte)        // returns it
	Pipe() (Pipe, bool)       // borrows an empty pipe; false if none is available
	PutPipe(p Pipe, left int) // returns it; a pipe with bytes left cannot be used again
}

// Status is the state of a Pair after Step.
type Status uint8

const (
	Idle        Status = iota // waits until a socket is ready
	More                      // its turn is over, but it can move more
	Closed                    // both directions have ended with a FIN
	ClientBroke               // the client reset the connection: reset the backend's too
	BackendBroke
	BackendGone // the backend reset the connection after its FIN was forwarded: nothing is lost
)

// Pair relays bytes between a client's and a backend's socket. Call Init before using it.
type Pair struct {
	fds           [2]int32
	ready         [2]Readiness
	flows         [2]flow // indexed by the side that is read
	backendBroken bool    // the backend accepts no more bytes; what it sent before is still delivered
}

// flow is one direction of a Pair, from a source to a destination.
type flow struct {
	finRead    bool // the source's FIN has been read
	finSent    bool // it was forwarded, or both sockets are about to be closed
	endedFirst bool // it was forwarded before the other direction's
	useSplice  bool // the last read was large enough to splice the next

	pipe                   Pipe
	inPipe                 int32 // bytes in pipe that the destination has not accepted
	bufferStart, bufferEnd int32 // the same in buffer: (*buffer)[bufferStart:bufferEnd]
	buffer                 *[]byte
	bytes                  int64 // delivered to the destination
}

// Init resets the pair and sets the client's socket. Join sets the backend's.
func (p *Pair) Init(client int32) {
	*p = Pair{fds: [2]int32{client, -1}, ready: [2]Readiness{Writable, 0}}
}

// Join sets the backend's socket. It replaces an earlier one that did not connect.
func (p *Pair) Join(backend int32) { p.fds[Backend], p.ready[Backend] = backend, Writable }

// FD returns the descriptor of a side, or -1 if it has none.
func (p *Pair) FD(s Side) int32 { return p.fds[s] }

// Ready adds flags to the readiness of a side.
func (p *Pair) Ready(s Side, r Readiness) { p.ready[s] |= r }

// Half reports whether exactly one direction has ended.
func (p *Pair) Half() bool { return p.flows[Client].finSent != p.flows[Backend].finSent }

// EndedFirst reports whether this side sent its FIN before the other one.
func (p *Pair) EndedFirst(s Side) bool { return p.flows[s].endedFirst }

// Bytes returns how many bytes have been delivered: in to the backend, out to the client.
func (p *Pair) Bytes() (in, out int64) { return p.flows[Client].bytes, p.flows[Backend].bytes }

// Failed reports whether this side has reset the connection.
func (p *Pair) Failed(s Side) bool { return p.ready[s]&Failed != 0 }

// Holds reports whether the pair holds bytes that were read but not delivered yet.
func (p *Pair) Holds() bool { return p.flows[Client].hasPending() || p.flows[Backend].hasPending() }

func (f *flow) hasPending() bool { return f.inPipe > 0 || f.buffer != nil }

// Preload queues b, which was already read from the client, for the backend. Call it before
// the first Step. b must not be longer than Scratch.
func (p *Pair) Preload(s Sockets, b []byte) { p.flows[Client].fillBuffer(s, b) }

// fillBuffer copies b to a new buffer, for flush to deliver. It does nothing if b is empty.
func (f *flow) fillBuffer(s Sockets, b []byte) {
	if len(b) == 0 {
		return
	}
	f.buffer = s.Buffer()
	f.bufferStart, f.bufferEnd = 0, int32(copy(*f.buffer, b))
}

// Step moves bytes in both directions until the sockets would block or each direction has
// moved about turn bytes. The last read may exceed that. Once the backend has broken, Step only
// delivers to the client what is left.
func (p *Pair) Step(s Sockets, turn int) Status {
	// After a reset, reads still return the bytes that arrived before it. The client must get
	// those of the backend. But a client that has reset the connection accepts nothing more.
	if up := &p.flows[Client]; p.ready[Client]&Failed != 0 && (up.finRead || up.hasPending()) {
		return ClientBroke
	}
	if p.backendBroken {
		return p.deliverRest(s, turn)
	}
	more := false
	for _, from := range [...]Side{Client, Backend} {
		switch p.relay(s, from, turn) {
		case More:
			more = true
		case ClientBroke:
			return ClientBroke
		case BackendBroke:
			p.backendBroken = true
			return p.deliverRest(s, turn)
		}
	}
	up, down := &p.flows[Client], &p.flows[Backend]
	switch {
	case up.finSent && down.finSent:
		return Closed
	case p.ready[Client]&Failed != 0 && (up.finRead || up.hasPending()):
		return ClientBroke
	case p.ready[Backend]&Failed != 0 && down.finSent:
		return BackendGone
	case more:
		return More
	}
	return Idle
}

// deliverRest delivers what the backend sent before its connection broke, such as the answer
// of a server that closes without reading the whole request. It returns BackendBroke when
// that is done.
func (p *Pair) deliverRest(s Sockets, turn int) Status {
	down := &p.flows[Backend]
	for moved := 0; ; {
		if status, ok := p.flush(s, down, Client); !ok {
			return status
		}
		if down.finRead {
			return BackendBroke
		}
		if moved >= turn {
			return More
		}
		n, status := p.readAndWrite(s, down, Backend)
		if status == ClientBroke {
			return ClientBroke
		}
		if status != Idle || n == 0 {
			return BackendBroke
		}
		moved += n
	}
}

// brokenStatus returns ClientBroke or BackendBroke.
func brokenStatus(s Side) Status { return ClientBroke + Status(s) }

// relay moves bytes from the given side to the other until a socket would block (Idle), about
// turn bytes have moved (More) or a side is broken. At the end it forwards the FIN.
func (p *Pair) relay(s Sockets, from Side, turn int) Status {
	f, to := &p.flows[from], 1-from
	for moved := 0; ; {
		if status, ok := p.flush(s, f, to); !ok {
			return status
		}
		if f.finRead {
			return p.forwardFIN(s, f, from)
		}
		if p.ready[from]&Readable == 0 {
			return Idle
		}
		if moved >= turn {
			return More
		}
		n, status := p.readAndWrite(s, f, from)
		if status != Idle {
			return status
		}
		moved += n
	}
}

// forwardFIN sends a FIN to the destination after the source has sent one. It does nothing if
// that is done already.
func (p *Pair) forwardFIN(s Sockets, f *flow, from Side) Status {
	if f.finSent {
		return Idle
	}
	f.finSent, f.endedFirst = true, !p.flows[1-from].finSent
	// If the other direction has ended before, the caller closes both sockets instead.
	if !p.flows[1-from].finSent && s.Shut(p.fds[1-from]) == Broken {
		return brokenStatus(1 - from)
	}
	return Idle
}

// flush delivers the bytes in the pipe or the buffer. It returns false if some are left because
// the destination would block (Idle) or is broken.
func (p *Pair) flush(s Sockets, f *flow, to Side) (Status, bool) {
	for f.hasPending() {
		if p.ready[to]&Writable == 0 {
			return Idle, false
		}
		var n int
		var out Outcome
		if f.inPipe > 0 {
			n, out = s.Drain(f.pipe, int(f.inPipe), p.fds[to])
		} else {
			n, out = s.Write(p.fds[to], (*f.buffer)[f.bufferStart:f.bufferEnd])
		}
		switch out {
		case Wait:
			p.ready[to] &^= Writable
			return Idle, false
		case Moved:
			f.consume(s, n)
		default:
			return brokenStatus(to), false
		}
	}
	return Idle, true
}

// consume counts n delivered bytes and removes them from the pipe or the buffer. It returns an
// empty one to s.
func (f *flow) consume(s Sockets, n int) {
	f.bytes += int64(n)
	if f.inPipe > 0 {
		if f.inPipe -= int32(n); f.inPipe == 0 {
			s.PutPipe(f.pipe, 0)
			f.pipe = Pipe{}
		}
		return
	}
	if f.bufferStart += int32(n); f.bufferStart == f.bufferEnd {
		s.PutBuffer(f.buffer)
		f.buffer = nil
	}
}

// maxUrgentReads is how often a socket with urgent data is read before Wait is believed. Linux also returns
// that for a read at urgent data if a signal is pending, although more bytes are there and epoll will not
// report them again. Go's runtime sends signals to interrupt goroutines.
const maxUrgentReads = 4

// readAndWrite reads once from a side and writes to the other. It keeps what the other side does
// not accept in the buffer or the pipe. It returns how many bytes it has read.
func (p *Pair) readAndWrite(s Sockets, f *flow, from Side) (int, Status) {
	if f.useSplice {
		if pipe, ok := s.Pipe(); ok {
			if n, status, fit := p.splice(s, f, from, pipe); fit {
				return n, status
			}
		}
		f.useSplice = false // read into Scratch instead
	}
	b := s.Scratch()
	n, out := s.Read(p.fds[from], b)
	for reads := 1; out == Wait && p.ready[from]&Urgent != 0 && reads < maxUrgentReads; reads++ {
		n, out = s.Read(p.fds[from], b)
	}
	if out != Moved {
		return 0, p.handleNoBytes(f, from, out)
	}
	f.useSplice = n == len(b)
	if n < len(b) && p.ready[from]&(Finished|Urgent) == 0 {
		p.ready[from] &^= Readable // the socket is empty; epoll reports new bytes
	}
	m, out := s.Write(p.fds[1-from], b[:n])
	switch out {
	case Moved:
		f.bytes += int64(m)
	case Wait:
		m = 0
	default:
		return 0, brokenStatus(1 - from)
	}
	f.fillBuffer(s, b[m:n])
	return n, Idle
}

// handleNoBytes records why a read returned no bytes, and returns the status that follows.
func (p *Pair) handleNoBytes(f *flow, from Side, out Outcome) Status {
	switch out {
	case Wait:
		p.ready[from] &^= Readable
	case End:
		f.finRead = true
	default:
		return brokenStatus(from)
	}
	return Idle
}

// splice is readAndWrite for large amounts: it moves bytes from the socket into the pipe. It
// returns false if the caller must read normally instead.
func (p *Pair) splice(s Sockets, f *flow, from Side, pipe Pipe) (int, Status, bool) {
	n, out := s.Fill(pipe, p.fds[from])
	if out != Moved {
		s.PutPipe(pipe, 0)
		// Before urgent data, splice reports an end or nothing, whatever follows. Only a read
		// can tell.
		if out == Unfit || out == End || out == Wait && p.ready[from]&Urgent != 0 {
			return 0, Idle, false
		}
		f.useSplice = out == Wait // a stream that pauses is likely to continue with large amounts
		return 0, p.handleNoBytes(f, from, out), true
	}
	if n < len(s.Scratch()) {
		f.useSplice = false // too little for splice to pay
	}
	f.pipe, f.inPipe = pipe, int32(n)
	return n, Idle, true // flush delivers them next
}

// Release returns the borrowed buffers and pipes. Bytes in them are lost.
func (p *Pair) Release(s Sockets) {
	for i := range p.flows {
		f := &p.flows[i]
		if f.inPipe > 0 {
			s.PutPipe(f.pipe, int(f.inPipe))
		}
		if f.buffer != nil {
			s.PutBuffer(f.buffer)
		}
		f.inPipe, f.buffer = 0, nil
	}
}
