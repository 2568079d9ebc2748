package mux

import (
	"context"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// tappedLine is a line whose POPs have BBR, and which counts the frames of each connection.
type tappedLine struct {
	*line
	taps []*tap // line.mu guards it
}

// tap is the near end of a connection.
type tap struct {
	net.Conn
	in, out tally
}

// tally counts the bytes in one direction.
type tally struct {
	*io.PipeWriter
	padding, data, paddingBeforeData atomic.Int64
}

func newTappedLine(t *testing.T, roundTrip time.Duration, rate int, hasBBR bool) *tappedLine {
	l := &tappedLine{line: newLine(t, roundTrip, rate)}
	l.near.preferBBR = func(net.Conn) bool { return hasBBR }
	l.far.preferBBR = l.near.preferBBR
	l.near.cfg.Open = func(ctx context.Context, peer string) (net.Conn, error) {
		conn, err := l.open(ctx, peer)
		c := &tap{Conn: conn}
		c.in.start()
		c.out.start()
		l.mu.Lock()
		defer l.mu.Unlock()
		l.taps = append(l.taps, c)
		return c, err
	}
	return l
}

func (l *tappedLine) conns() []*tap {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.taps)
}

func (l *tappedLine) keepWarm() {
	l.near.KeepWarm([]string{"far"})
	l.near.KeepOpen([]string{"far"})
}

func (c *tap) Read(b []byte) (int, error)  { return io.TeeReader(c.Conn, c.in.PipeWriter).Read(b) }
func (c *tap) Write(b []byte) (int, error) { return io.MultiWriter(c.Conn, c.out.PipeWriter).Write(b) }

func (c *tap) Close() error {
	c.in.Close()
	c.out.Close()
	return c.Conn.Close()
}

func (n *tally) start() {
	r, w := io.Pipe()
	n.PipeWriter = w
	go func() {
		for {
			f, err := readFrame(r, new([headerSize]byte))
			if err != nil {
				return
			}
			if f.stream == 0 {
				n.padding.Add(int64(len(f.data)))
			} else if len(f.data) > 0 && n.data.Add(int64(len(f.data))) == int64(len(f.data)) {
				n.paddingBeforeData.Store(n.padding.Load())
			}
		}
	}()
}

// TestCostOfWarmUp counts the padding of a link in its first minute, in KB.
func TestCostOfWarmUp(t *testing.T) {
	// The narrow line carries 128 KB in the ten round trips of a warm-up. Two or three pieces of 16 KB follow,
	// depending on whether a padded ping took some of that time.
	const narrow = 128 + 2*16
	const margin = 16 + 12 // one piece, and the padded pings of a minute
	for _, test := range []struct {
		name           string
		roundTrip      time.Duration
		rate           int
		hasBBR, isKept bool
		in, out        int64
	}{
		{"long line", roundTrip, 100 << 20, true, true, 2048, 256},
		{"narrow line", roundTrip, 128 << 10, true, true, narrow, narrow},
		{"short line", time.Millisecond, 100 << 20, true, true, 0, 0},
		{"without BBR", roundTrip, 100 << 20, false, true, 0, 0},
		{"not kept warm", roundTrip, 100 << 20, true, false, 0, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := newTappedLine(t, test.roundTrip, test.rate, test.hasBBR)
			for range 60 {
				if l.near.KeepOpen([]string{"far"}); test.isKept {
					l.keepWarm()
				}
				time.Sleep(time.Second)
			}
			isAbout := func(got, want int64) bool { return want <= got>>10 && got>>10 <= want+min(want, margin) }
			if c := l.conns()[0]; !isAbout(c.in.padding.Load(), test.in) || !isAbout(c.out.padding.Load(), test.out) {
				t.Errorf("%s: %d bytes in, %d out", test.name, c.in.padding.Load(), c.out.padding.Load())
			}
			if got := l.near.PeersWithoutBBR(); slices.Equal(got, []string{"far"}) == test.hasBBR {
				t.Errorf("%s: peers without BBR: %q", test.name, got)
			}
		})
	}
}

func TestWarmUpsHaveOneBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTappedLine(t, roundTrip, 100<<20, true)
		l.keepWarm()
		for range 20 {
			time.Sleep(2 * time.Second)
			l.near.Renew("far")
		}
		var sum int64
		for _, c := range l.conns() {
			sum += c.in.padding.Load()
		}
		if sum>>20 != warmBudget>>20 {
			t.Errorf("%d links got %d bytes of padding", len(l.conns()), sum)
		}
	})
}

func TestClientsStayOnWarmLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTappedLine(t, 4*roundTrip, 100<<20, true) // the warm-up outlasts replacedTimeout
		l.keepWarm()
		if !reaches(l.near, "far") {
			t.Error("the first client waits for the warm-up")
		}
		time.Sleep(10 * time.Second)
		old := l.near.LinkID("far")
		l.near.Renew("far")
		time.Sleep(5 * roundTrip) // a real dial takes longer, and the old link answers meanwhile
		for began := time.Now(); time.Since(began) < (warmRoundTrips-2)*4*roundTrip; time.Sleep(watchInterval) {
			if l.keepWarm(); l.near.LinkID("far") != old {
				t.Fatalf("clients move after %s", time.Since(began))
			}
		}
		time.Sleep(10 * time.Second)
		if dialled, open := l.count(); l.near.LinkID("far") == old || dialled != 2 || open != 1 {
			t.Errorf("clients have not moved, or %d connections were dialled and %d are open", dialled, open)
		}
	})
}

func TestClientsLeaveDeadLinkForColdOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTappedLine(t, roundTrip, 100<<20, true)
		l.keepWarm()
		time.Sleep(10 * time.Second)
		old := l.near.LinkID("far")
		l.forget()
		l.near.Renew("far")
		time.Sleep(4 * roundTrip)
		if id := l.near.LinkID("far"); id == old || id == 0 {
			t.Errorf("clients get the link %d; the dead one is %d", id, old)
		}
	})
}

func TestBulkConnectionIsWarmBeforeItsFirstData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTappedLine(t, roundTrip, 4<<20, true)
		var downloads sync.WaitGroup
		for range 4 {
			to, from := l.streams(t)
			downloads.Go(func() { transfer(t, from, to, 3<<20) })
		}
		downloads.Wait()
		conns := l.conns()
		if len(conns) != 2 {
			t.Fatalf("%d connections", len(conns))
		}
		if in, out := &conns[1].in, &conns[1].out; in.paddingBeforeData.Load() < warmBytes || out.padding.Load() > 2*fullPacket {
			t.Errorf("%d bytes of padding before %d of data, and %d against them", in.paddingBeforeData.Load(), in.data.Load(), out.padding.Load())
		}
	})
}

func TestFirstWriteAfterPauseFillsPacket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTappedLine(t, roundTrip, 100<<20, true)
		near, far := l.streams(t)
		time.Sleep(time.Minute)
		sent := &l.conns()[0].in.padding
		before := sent.Load()
		for range 5 {
			transfer(t, far, near, 100)
		}
		if got := sent.Load() - before; got < fullPacket-200 || got > fullPacket {
			t.Errorf("five small writes got %d bytes of padding", got)
		}
	})
}
