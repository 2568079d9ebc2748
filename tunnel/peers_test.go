package tunnel

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/libp2p/go-yamux/v5"
	"github.com/rs/zerolog"
)

// oldSession starts yamux as older POPs do.
func oldSession(t *testing.T, conn net.Conn, start func(net.Conn, *yamux.Config, func() (yamux.MemoryManager, error)) (*yamux.Session, error)) *yamux.Session {
	cfg := yamux.DefaultConfig()
	cfg.LogOutput, cfg.MaxIncomingStreams = io.Discard, oldMaxStreams
	s, err := start(conn, cfg, nil)
	if err != nil {
		t.Error(err)
	}
	return s
}

// TestOlderPeerServes checks a burst of clients, larger than the backlog of yamux, with early data.
func TestOlderPeerServes(t *testing.T) {
	t.Parallel()
	old := listen(t, func(c *net.TCPConn) {
		s := oldSession(t, c, yamux.Server)
		time.Sleep(100 * time.Millisecond) // lets the backlog fill
		for {
			stream, err := s.AcceptStream()
			if err != nil {
				return
			}
			go func() {
				_, _ = readText(stream)
				_, _ = stream.Write([]byte{answerConnected})
				all, _ := io.ReadAll(stream)
				for len(all) > 0 {
					n := min(len(all), maxText)
					_, _ = stream.Write(appendText(nil, string(all[:n]))) // a chunk looks like a text
					all = all[n:]
				}
				_ = stream.Close()
			}()
		}
	})
	local := New(Config{Open: openTo(old)}, zerolog.Nop())
	defer local.Close()
	local.KeepWarm([]string{"old"}) // it must ignore the signal
	var clients sync.WaitGroup
	for i := range 600 {
		clients.Go(func() {
			c, err := local.DialEarly(t.Context(), "old", "echo", []byte("early"), nil)
			if err != nil {
				t.Error(err)
				return
			}
			defer c.Close()
			sent := bytes.Repeat([]byte("late"), (1<<19)>>min(i, 19))
			_, _ = c.Write(sent)
			_ = c.(*clientConn).CloseWrite()
			if got, err := io.ReadAll(c); err != nil || string(got) != "early"+string(sent) {
				t.Errorf("%d of %d bytes came back, %v", len(got), len(sent)+5, err)
			}
		})
	}
	clients.Wait()
}

// TestOlderPeerDials also checks that its link gets no clients in the other direction.
func TestOlderPeerDials(t *testing.T) {
	t.Parallel()
	local, remote := pair(t, map[string]netip.AddrPort{"echo": listen(t, echo)})
	conn, err := local.cfg.Open(t.Context(), "remote")
	if err != nil {
		t.Fatal(err)
	}
	s := oldSession(t, conn, yamux.Client)
	defer s.Close()
	stream, err := s.OpenStream(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	const size = 2 << 20
	_, _ = stream.Write(append(appendText(nil, "echo"), make([]byte, size)...))
	_ = stream.CloseWrite()
	if n, err := io.Copy(io.Discard, stream); err != nil || n <= size {
		t.Errorf("%d bytes came back, %v", n, err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	if _, err := remote.Dial(ctx, "local", "x"); err == nil || ctx.Err() != nil {
		t.Errorf("a client for the older POP: %v, want the error of its own dial", err)
	}
}

// TestLyingPeer checks that a peer that reads nothing and sends without end cannot pass the limit of
// memory, and that the client of another peer goes on.
func TestLyingPeer(t *testing.T) {
	const limit = 4 << 20
	open := func(id uint32) []byte { return header{kind: typeWindow, flags: flagSYN, stream: id}.append(nil) }
	outOfOrder := func(i uint32, size int) []byte { // piece 0 never comes, so nothing can be read
		return piece{data: make([]byte, size), number: i + 1}.appendFrame(nil, i%64*2+1, true)
	}
	for name, next := range map[string]func(i uint32) []byte{
		"streams":      func(i uint32) []byte { return open(2*i + 1001) },
		"pings":        func(uint32) []byte { return header{kind: typePing, flags: flagSYN}.append(nil) },
		"full windows": func(i uint32) []byte { return outOfOrder(i, maxPiece) },
		"tiny pieces":  func(i uint32) []byte { return outOfOrder(i, 1) },
		"huge frame":   func(uint32) []byte { return header{kind: typeData, stream: 1, value: 1 << 31}.append(nil) },
	} {
		t.Run(name, func(t *testing.T) {
			backend := listen(t, echo)
			remote := New(Config{Backend: func(string) (netip.AddrPort, time.Duration, error) { return backend, time.Minute, nil }}, zerolog.Nop())
			remote.memory.limit = limit
			local := New(Config{Open: openTo(listen(t, func(c *net.TCPConn) { remote.Serve("local", c) }))}, zerolog.Nop())
			defer remote.Close()
			defer local.Close()
			honest := dial(t, local, "echo")
			before := heap()
			liar, conn := net.Pipe()
			defer liar.Close()
			go remote.Serve("liar", conn)
			var frames []byte
			for id := range uint32(64) {
				frames = append(frames, open(2*id+1)...)
			}
			for i, sent, round := uint32(0), 0, 1; sent < 2*limit && i < limit/16; frames, round = frames[:0], round+1 {
				for ; len(frames) < 256<<10; i++ {
					frames = append(frames, next(i)...)
				}
				if _, err := liar.Write(frames); err != nil {
					break
				}
				sent += len(frames)
				if round&(round-1) == 0 && heap()-before > limit+1<<20 { // the test has buffers too
					t.Fatalf("%d bytes are held after %d were sent", heap()-before, sent)
				}
			}
			_, _ = io.WriteString(honest, "still here")
			_ = honest.CloseWrite()
			if got, err := io.ReadAll(honest); string(got) != "still here" {
				t.Errorf("the client of another peer got %q, %v", got, err)
			}
		})
	}
}

func heap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc + m.StackInuse)
}
