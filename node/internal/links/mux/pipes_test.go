package mux

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"
)

// line is the network between two POPs inside a synctest bubble. Each connection has the same delay
// and a rate of its own.
type line struct {
	near, far *Mux // near dials; far is behind a firewall
	delay     time.Duration
	rate      int // bytes per second

	mu    sync.Mutex
	conns []*lineConn
}

type lineConn struct{ forgotten, closed atomic.Bool }

func newLine(t *testing.T, roundTrip time.Duration, rate int) *line {
	l := &line{delay: roundTrip / 2, rate: rate}
	l.near, l.far = New(Config{Open: l.open}, zerolog.Nop()), New(Config{}, zerolog.Nop())
	t.Cleanup(func() {
		l.near.Close()
		l.far.Close()
		time.Sleep(2 * dialTimeout) // for the goroutines of the line
	})
	return l
}

func (l *line) open(context.Context, string) (net.Conn, error) {
	near, a := net.Pipe()
	b, far := net.Pipe()
	c := new(lineConn)
	l.mu.Lock()
	l.conns = append(l.conns, c)
	l.mu.Unlock()
	go l.carry(c, a, b)
	go l.carry(c, b, a)
	go l.far.Serve("near", far)
	return near, nil
}

func (l *line) carry(c *lineConn, from, to net.Conn) {
	type packet struct {
		data []byte
		due  time.Time
	}
	flying := make(chan packet, 1<<12)
	defer close(flying)
	go func() {
		for p := range flying {
			if time.Sleep(time.Until(p.due)); !c.forgotten.Load() {
				_, _ = to.Write(p.data)
			}
		}
		if c.closed.Store(true); !c.forgotten.Load() {
			_ = to.Close()
		}
	}()
	for buf := make([]byte, 64<<10); ; {
		n, err := from.Read(buf)
		if err != nil {
			return
		}
		time.Sleep(time.Duration(n) * time.Second / time.Duration(l.rate))
		flying <- packet{append([]byte(nil), buf[:n]...), time.Now().Add(l.delay)}
	}
}

// forget drops all further packets of the open connections, as a restarted firewall does.
func (l *line) forget() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.conns {
		c.forgotten.Store(true)
	}
}

func (l *line) count() (dialled, open int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.conns {
		if !c.closed.Load() {
			open++
		}
	}
	return len(l.conns), open
}

// streams returns both ends of a new stream. It passes by the backend, since a bubble has no sockets.
func (l *line) streams(t *testing.T) (near, far *stream) {
	t.Helper()
	nearLink, err := l.near.awaitLink(t.Context(), "far")
	if err != nil {
		t.Fatal(err)
	}
	time.Sleep(3 * l.delay)
	farLink, err := l.far.awaitLink(t.Context(), "near")
	if err != nil {
		t.Fatal(err)
	}
	add := func(l *link, id uint32) *stream {
		l.mu.Lock()
		defer l.mu.Unlock()
		s := l.addStreamLocked(id)
		s.accepted = true
		return s
	}
	id := testStreams.Add(2)
	return add(nearLink, id), add(farLink, id)
}

var testStreams atomic.Uint32

// reaches reports whether from gets an answer through its link within two seconds. The answer is a
// refusal, because the POPs of a line have no backends.
func reaches(from *Mux, peer string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	_, err := from.Dial(ctx, peer, "x")
	_, refused := errors.AsType[refusedError](err)
	return refused
}

// transfer sends size bytes and checks their order.
func transfer(t *testing.T, from, to *stream, size int) {
	pattern := make([]byte, 251*256) // 251 is prime, so pieces that change places show
	for i := range pattern {
		pattern[i] = byte(i % 251)
	}
	go func() {
		for left := size; left > 0; left -= len(pattern) {
			_, _ = from.Write(pattern[:min(left, len(pattern))])
		}
	}()
	got := make([]byte, len(pattern))
	for left := size; left > 0; left -= len(got) {
		n, err := io.ReadFull(to, got[:min(left, len(got))])
		if err != nil || string(got[:n]) != string(pattern[:n]) {
			t.Errorf("wrong data %d bytes before the end, %v", left, err)
			return
		}
	}
}
