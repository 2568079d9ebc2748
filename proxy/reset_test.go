package proxy

import (
	"bytes"
	"errors"
	"io"
	"net"
	"sync"
	"syscall"
	"testing"
	"time"
)

// quickSweep makes the relay check its connections every 25 ms without ending any.
var quickSweep = Config{IdleTimeout: time.Hour, LingerTimeout: 200 * time.Millisecond}

// A reset by the client resets the backend's connection.
func caseResetByClient(t *testing.T, start starter) {
	b := newBackend(t, nil)
	r := start(t, setup{targets: b.targets()})
	client, server := pair(t, r, b)
	send(t, client, "question")
	expect(t, server, "question")
	reset(t, client)
	expectReset(t, server)
	r.expectEnd(t, 1, endClientReset)
}

// A reset by the backend resets the client's connection.
func caseResetByBackend(t *testing.T, start starter) {
	b := newBackend(t, nil)
	r := start(t, setup{targets: b.targets()})
	client, server := pair(t, r, b)
	send(t, server, "answer")
	expect(t, client, "answer")
	reset(t, server)
	expectReset(t, client)
	r.expectEnd(t, 1, endBackendReset)
}

// The same after the client has ended its half, when the relay no longer reads its socket.
func caseResetAfterHalfClose(t *testing.T, start starter) {
	cfg := quickSweep
	cfg.LingerTimeout = 4 * time.Second // sweeps every 500 ms
	b := newBackend(t, nil)
	r := start(t, setup{Config: cfg, targets: b.targets()})
	client, server := pair(t, r, b)
	send(t, client, "question")
	closeWrite(t, client)
	expect(t, server, "question")
	expectEOF(t, server)
	reset(t, client)
	// The backend has read the client's FIN already, so only a write reports the reset.
	r.expectEnd(t, 1, endClientReset)
	eventually(t, "writing fails", func() bool {
		_, err := server.Write([]byte("answer"))
		return errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
	})
}

// A reset by the client is noticed while bytes are in flight and the backend does not
// read, before the backend reads again.
func caseResetUnreadByBackend(t *testing.T, start starter) {
	b := newBackend(t, nil)
	r := start(t, setup{Config: quickSweep, targets: b.targets()})
	client, server := pair(t, r, b)
	mustFill(t, client, newStream(1))
	reset(t, client)
	r.expectEnd(t, 1, endClientReset)
	expectReset(t, server)
}

// A reset by the backend is passed on after the data that it sent before, which the
// client may still want. The client reads all or most of it, then gets the reset.
func caseResetUnreadByClient(t *testing.T, start starter) {
	b := newBackend(t, nil)
	r := start(t, setup{Config: quickSweep, targets: b.targets()})
	client, server := pair(t, r, b)
	mustFill(t, server, newStream(1))
	reset(t, server)
	expectReset(t, client)
	r.expectEnd(t, 1, endBackendReset)
}

// Data cut off by a reset must not look complete. Here both directions of the relay
// meet the reset at the same moment: one writes to the socket, the other reads it, and
// the kernel reports the reset to only one of them.
func caseResetNoEOF(t *testing.T, start starter) {
	const rounds, atOnce = 60, 6
	b := newBackend(t, nil)
	if err := setReceiveBuffer(b.ln, 4096); err != nil { // accepted sockets inherit it, and their buffers fill up soon
		t.Fatal(err)
	}
	r := start(t, setup{targets: b.targets()})
	for range rounds / atOnce {
		var filling, reading sync.WaitGroup
		for range atOnce {
			client, server := pair(t, r, b)
			filling.Go(func() {
				if _, err := fill(client, newStream(1)); err != nil {
					t.Errorf("fill: %v", err)
				}
				_ = server.SetLinger(0)
			})
			reading.Go(func() {
				if n, err := io.Copy(io.Discard, client); !errors.Is(err, syscall.ECONNRESET) {
					t.Errorf("client read %d bytes, then %v; want a reset", n, err)
				}
			})
		}
		filling.Wait()
		b.mu.Lock()
		for _, server := range b.conns {
			server.Close()
		}
		b.mu.Unlock()
		reading.Wait()
	}
	r.waitIdle(t)
}

// A server that refuses a request answers and closes without reading the rest, which resets
// the connection. The client still gets the whole answer, also if it reads slowly.
func caseAnswerBeforeReset(t *testing.T, start starter) {
	for size, rounds := range map[int]int{14: 50, 100 << 10: 2} {
		answer := bytes.Repeat([]byte("413 too large\n"), size/14)
		b := newBackend(t, func(c *net.TCPConn) {
			_, _ = c.Read(make([]byte, 100))
			_, _ = c.Write(answer)
			waitUntilSent(c) // its own kernel drops the rest when it resets
		})
		r := start(t, setup{targets: b.targets()})
		for range rounds {
			client := dial(t, r.addr)
			if err := client.SetReadBuffer(4096); err != nil {
				t.Fatal(err)
			}
			_, _ = client.Write(make([]byte, 30_000)) // fails if the answer is faster
			<-time.After(time.Millisecond)
			got := make([]byte, len(answer))
			if n, err := io.ReadFull(client, got); err != nil || !bytes.Equal(got, answer) {
				t.Errorf("%d of %d bytes of the answer, %v", n, len(answer), err)
			}
			client.Close()
		}
		r.waitIdle(t)
	}
}

// waitUntilSent returns when the other side's kernel has all that was written.
func waitUntilSent(c *net.TCPConn) {
	raw, err := c.SyscallConn()
	for left := 1; err == nil && left > 0; <-time.After(100 * time.Microsecond) {
		err = raw.Control(func(fd uintptr) { left = unsentBytes(int32(fd)) })
	}
}

// If a client resets while a backend is being dialed, the relay notices after a backend
// has answered, and releases the reservation.
func caseResetWhileDialing(t *testing.T, start starter) {
	b := newBackend(t, nil)
	r := start(t, setup{
		ConnectTimeout: 2 * time.Second,
		targets:        []target{{id: "silent", addr: silent(t)}, {id: "b", addr: b.addr, rank: 1}},
	})
	client := dial(t, r.addr)
	send(t, client, "question")
	eventually(t, "the silent backend is being dialed", func() bool { return r.slot(t, "silent").Connections == 1 })
	reset(t, client)
	expectReset(t, b.next(t))
	if got := r.expectEnd(t, 1, endClientReset); got.Attempts != 2 || got.Backend != "b" {
		t.Errorf("access log: backend %q at attempt %d; want b at 2", got.Backend, got.Attempts)
	}
}
