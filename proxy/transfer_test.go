package proxy

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestLongTransfers runs those cases of TestRelay that have a long form.
func TestLongTransfers(t *testing.T) {
	needs.Declare(t, needs.CPU)
	runWithEachRelay(t, "bulk", caseBulk)
	runWithEachRelay(t, "small chunks", caseSmallChunks)
	runWithEachRelay(t, "random", caseRandomTransfers)
	runWithEachRelay(t, "no mixing", caseNoMixing)
}

func TestRandomTransfersVariant(t *testing.T) {
	needs.Declare(t, needs.Variant, needs.CPU)
	runWithEachRelay(t, "random", func(t *testing.T, start starter) { randomTransfers(t, start, 10_000) })
}

func runWithEachRelay(t *testing.T, name string, run func(*testing.T, starter)) {
	for _, impl := range implementations {
		t.Run(impl.name+"/"+name, func(t *testing.T) {
			run(t, func(t testing.TB, s setup) *relay { return start(t, impl.make, s) })
		})
	}
}

// Bulk data arrives unchanged in both directions at once: 20 MB, or 100 MB in the long form.
func caseBulk(t *testing.T, start starter) {
	transfer(t, start, longCount(20, 100)<<20, func(*rand.Rand) int { return 1_000_003 })
}

// The same for writes of odd lengths.
func caseSmallChunks(t *testing.T, start starter) {
	transfer(t, start, longCount(3, 10)<<20, func(rnd *rand.Rand) int { return 1 + rnd.IntN(1500) })
}

// transfer sends size bytes each way at once and compares digests.
func transfer(t *testing.T, start starter, size int, chunk func(*rand.Rand) int) {
	b := newBackend(t, nil)
	r := start(t, setup{targets: b.targets()})
	client, server := pair(t, r, b)
	rnd := random(t)
	var work sync.WaitGroup
	for i, way := range [][2]*net.TCPConn{{client, server}, {server, client}} {
		chunks := rand.New(rand.NewPCG(rnd.Uint64(), 0))
		sent := make(chan [sha256.Size]byte, 1)
		work.Go(func() {
			_ = way[0].SetWriteDeadline(time.Now().Add(4 * patience))
			h, s := sha256.New(), newStream(uint64(i))
			buf := make([]byte, 1<<20)
			for left := size; left > 0; {
				part := buf[:min(chunk(chunks), left)]
				s.read(part)
				h.Write(part)
				if _, err := way[0].Write(part); err != nil {
					t.Errorf("direction %d: write with %d bytes to go: %v", i, left, err)
					break
				}
				left -= len(part)
			}
			if err := way[0].CloseWrite(); err != nil {
				t.Errorf("direction %d: half-close: %v", i, err)
			}
			sent <- [sha256.Size]byte(h.Sum(nil))
		})
		work.Go(func() {
			_ = way[1].SetReadDeadline(time.Now().Add(4 * patience))
			h := sha256.New()
			n, err := io.CopyBuffer(struct{ io.Writer }{h}, struct{ io.Reader }{way[1]}, make([]byte, 100_003))
			if err != nil || n != int64(size) {
				t.Errorf("direction %d: %d bytes, %v; want %d", i, n, err, size)
			}
			if got, want := [sha256.Size]byte(h.Sum(nil)), <-sent; got != want {
				t.Errorf("direction %d: SHA-256 %x received, %x sent", i, got, want)
			}
		})
	}
	work.Wait()
	if got := r.expectEnd(t, 1, endClosed); got.BytesIn != int64(size) || got.BytesOut != int64(size) {
		t.Errorf("access log: %d bytes in, %d out; want %d", got.BytesIn, got.BytesOut, size)
	}
}

// plan describes one transfer, for both sides.
type plan struct {
	id       uint64
	up, down way
	order    order
}

// way is one direction of a transfer.
type way struct{ size, chunk int } // total bytes, and maximum bytes of one write

// order defines which side ends its half first.
type order int

const (
	atOnce      order = iota // both write at the same time
	clientFirst              // the backend answers after it has read the client's FIN
	backendFirst
)

func (p plan) String() string {
	return fmt.Sprintf("transfer %d: %d bytes up, %d down, in chunks of up to %d and %d, order %d",
		p.id, p.up.size, p.down.size, p.up.chunk, p.down.chunk, p.order)
}

// randomPlan returns a plan with sizes of 0 to 4 MB, two of three small, in chunks of 1 B to 64 KB.
func randomPlan(rnd *rand.Rand, id uint64) plan {
	ways := func() way {
		size := rnd.IntN(1 + 4<<20)
		if rnd.IntN(3) > 0 {
			size >>= rnd.IntN(23)
		}
		return way{size, 1 << rnd.IntN(17)}
	}
	return plan{id: id, up: ways(), down: ways(), order: order(rnd.IntN(3))}
}

// play does one side's part of the transfer: it writes the stream own and reads the
// stream other. first is the order in which this side writes first.
func (p plan) play(c *net.TCPConn, first order, own uint64, out way, other uint64, in way) error {
	write := func() error { return writeChunks(c, own, out) }
	read := func() error { return readChunks(c, newStream(other), in.size) }
	switch p.order {
	case first: // the other side waits
		return errors.Join(write(), read())
	case atOnce:
		var reading sync.WaitGroup
		var err error
		reading.Go(func() { err = read() })
		werr := write()
		reading.Wait()
		return errors.Join(werr, err)
	}
	if err := read(); err != nil {
		return err
	}
	return write()
}

// writeChunks writes the stream of an id in chunks of random lengths. After 500 chunks
// they are long, to save time.
func writeChunks(c *net.TCPConn, id uint64, w way) error {
	s, lengths := newStream(id), rand.New(rand.NewPCG(id, 0))
	buf := make([]byte, 64<<10)
	for i, left := 0, w.size; left > 0; i++ {
		n := len(buf)
		if i < 500 {
			n = 1 + lengths.IntN(w.chunk)
		}
		n = min(n, left)
		s.read(buf[:n])
		if _, err := c.Write(buf[:n]); err != nil {
			return fmt.Errorf("write with %d bytes to go: %w", left, err)
		}
		left -= n
	}
	return c.CloseWrite()
}

func readChunks(c *net.TCPConn, s *stream, left int) error {
	buf := make([]byte, 33<<10)
	for {
		n, err := c.Read(buf)
		if left -= n; left < 0 || !s.matches(buf[:n]) {
			return fmt.Errorf("read %d wrong bytes, %d left", n, left)
		}
		if err == io.EOF && left == 0 {
			return nil
		}
		if err != nil {
			return fmt.Errorf("read with %d bytes to come: %w", left, err)
		}
	}
}

// Data of any length arrives unchanged and is followed by the FIN, whichever side ends first.
func caseRandomTransfers(t *testing.T, start starter) {
	randomTransfers(t, start, longCount(60, 1000))
}

func randomTransfers(t *testing.T, start starter, n int) {
	const workers = 8
	rnd := random(t)
	plans := make([]plan, n)
	moved := 0
	for i := range plans {
		plans[i] = randomPlan(rnd, uint64(i))
		moved += plans[i].up.size + plans[i].down.size
	}
	b := newBackend(t, func(c *net.TCPConn) {
		var id [8]byte
		if _, err := io.ReadFull(c, id[:]); err != nil {
			t.Errorf("backend: id: %v", err)
			return
		}
		p := plans[binary.BigEndian.Uint64(id[:])]
		if err := p.play(c, backendFirst, 2*p.id+1, p.down, 2*p.id, p.up); err != nil {
			t.Errorf("%v: backend: %v", p, err)
		}
	})
	r := start(t, setup{targets: b.targets()})

	var work sync.WaitGroup
	began, next := time.Now(), make(chan plan)
	for range workers {
		work.Go(func() {
			for p := range next {
				c, err := net.DialTCP("tcp", nil, net.TCPAddrFromAddrPort(r.addr))
				if err != nil {
					t.Error(err)
					continue
				}
				_ = c.SetDeadline(time.Now().Add(patience))
				_, err = c.Write(binary.BigEndian.AppendUint64(nil, p.id))
				if err == nil {
					err = p.play(c, clientFirst, 2*p.id, p.up, 2*p.id+1, p.down)
				}
				if err != nil {
					t.Errorf("%v: client: %v", p, err)
				}
				c.Close()
			}
		})
	}
	for _, p := range plans {
		next <- p
	}
	close(next)
	work.Wait()
	r.waitIdle(t)
	b.waitHandled(t)
	if n := r.Stats().Ended[endClosed.String()]; n != uint64(len(plans)) {
		t.Errorf("%d of %d connections ended closed: %v", n, len(plans), r.Stats().Ended)
	}
	t.Logf("%d transfers, %d MB, in %v", len(plans), moved>>20, time.Since(began).Round(time.Millisecond))
}

// A side that does not read makes the other side wait. Other connections go on meanwhile.
func caseSlowReader(t *testing.T, start starter) {
	b := newBackend(t, nil)
	r := start(t, setup{targets: b.targets()})
	client, server := pair(t, r, b)
	other, otherServer := pair(t, r, b)

	for _, way := range [][2]*net.TCPConn{{client, server}, {server, client}} {
		from, to := way[0], way[1]
		s := newStream(7)
		// fill returns only if the writer had to wait.
		size := mustFill(t, from, s)

		send(t, other, "still there?")
		expect(t, otherServer, "still there?")
		send(t, otherServer, "yes")
		expect(t, other, "yes")

		closeWrite(t, from)
		check := newStream(7)
		var got int64
		buf := make([]byte, 64<<10)
		for {
			n, err := to.Read(buf)
			if !check.matches(buf[:n]) {
				t.Fatalf("wrong bytes among the first %d; the first %d are right", got+int64(n), got)
			}
			if got += int64(n); err != nil {
				if err != io.EOF || got != size {
					t.Fatalf("%d bytes, %v; want %d and EOF", got, err, size)
				}
				break
			}
		}
	}
	r.expectEnd(t, 1, endClosed)
}

// TestSlowReaderMemory checks that unread data stays in the kernel's buffers, which are
// limited, and not in this process.
func TestSlowReaderMemory(t *testing.T) {
	needs.Slow(t)
	for _, impl := range implementations {
		b := newBackend(t, nil)
		r := start(t, impl.make, setup{targets: b.targets()})
		const stalled = 10
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		var work sync.WaitGroup
		for range stalled {
			client, _ := pair(t, r, b)
			work.Go(func() {
				if n, err := fill(client, newStream(1)); err != nil {
					t.Errorf("%d bytes, %v", n, err)
				}
			})
		}
		work.Wait()
		runtime.GC()
		runtime.ReadMemStats(&after)
		// This includes the test's own memory for a connection.
		if each := (int64(after.HeapAlloc) - int64(before.HeapAlloc)) / stalled; each > 64<<10 {
			t.Errorf("%s: %d bytes of heap for each connection without a reader, want at most a buffer's", impl.name, each)
		}
	}
}

// No connection ever receives bytes of another, however connections end and whatever
// they leave in buffers and pipes that are reused.
func caseNoMixing(t *testing.T, start starter) {
	const atOnce, size = 12, 1 << 20
	rnd := random(t)
	b := newBackend(t, func(c *net.TCPConn) {
		var head [16]byte // id, and how many bytes to read before closing
		if _, err := io.ReadFull(c, head[:]); err != nil {
			return // the client reset first
		}
		id, most := binary.BigEndian.Uint64(head[:]), int64(binary.BigEndian.Uint64(head[8:]))
		var work sync.WaitGroup
		work.Go(func() { flood(c, newStream(2*id+1), 2*size) })
		if err := readAndCheck(c, newStream(2*id), most); err != nil {
			t.Errorf("backend of %d: %v", id, err)
		}
		if most%2 == 0 {
			_ = c.SetLinger(0)
		}
		c.Close()
		work.Wait()
	})
	r := start(t, setup{targets: b.targets()})
	var work sync.WaitGroup
	next := make(chan [3]int64)
	for range atOnce {
		work.Go(func() {
			for job := range next {
				id := uint64(job[0])
				c, err := net.DialTCP("tcp", nil, net.TCPAddrFromAddrPort(r.addr))
				if err != nil {
					t.Error(err)
					continue
				}
				_ = c.SetDeadline(time.Now().Add(patience))
				head := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, id), uint64(job[1]))
				if _, err := c.Write(head); err != nil {
					t.Error(err)
				}
				var writing sync.WaitGroup
				writing.Go(func() { flood(c, newStream(2*id), 2*size) })
				if err := readAndCheck(c, newStream(2*id+1), job[2]); err != nil {
					t.Errorf("client %d: %v", id, err)
				}
				if job[2]%2 == 0 {
					_ = c.SetLinger(0)
				}
				c.Close()
				writing.Wait()
			}
		})
	}
	for i := range int64(longCount(60, 1000)) {
		next <- [3]int64{i, rnd.Int64N(size), rnd.Int64N(size)}
	}
	close(next)
	work.Wait()
	r.waitIdle(t)
	b.waitHandled(t)
}

// flood writes size bytes. It stops at the first error, because the other side may reset.
func flood(c *net.TCPConn, s *stream, size int) {
	buf := make([]byte, 64<<10)
	for ; size > 0; size -= len(buf) {
		s.read(buf)
		if _, err := c.Write(buf); err != nil {
			return
		}
	}
}

// readAndCheck reads up to most bytes. It returns an error if one differs from the stream.
func readAndCheck(c *net.TCPConn, s *stream, most int64) error {
	buf := make([]byte, 40<<10)
	for got := int64(0); got < most; {
		n, err := c.Read(buf)
		if !s.matches(buf[:n]) {
			return fmt.Errorf("wrong bytes between %d and %d", got, got+int64(n))
		}
		if got += int64(n); err != nil {
			return nil
		}
	}
	return nil
}
