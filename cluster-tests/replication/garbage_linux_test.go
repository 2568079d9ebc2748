package replication

import (
	"context"
	"crypto/tls"
	wire "encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/gossip/protocol"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// badInput is invalid data for a port of a POP. If keepOpen is set, the test
// leaves the connection open, so the POP must close it.
type badInput struct {
	name     string
	bytes    []byte
	keepOpen bool
}

func randomBytes(r *rand.Rand, n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(r.Uint32())
	}
	return b
}

// frame returns a frame of a record stream: length, kind, body.
func frame(kind byte, body []byte) []byte {
	b := wire.BigEndian.AppendUint32(nil, uint32(1+len(body)))
	return append(append(b, kind), body...)
}

// clientHello returns the first bytes that a TLS client sends.
func clientHello() []byte {
	a, b := net.Pipe()
	defer b.Close()
	defer a.Close()
	go func() {
		_ = tls.Client(a, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"edgeproxy/1"}}).Handshake()
	}()
	buf := make([]byte, 4096)
	n, _ := b.Read(buf)
	return buf[:n]
}

// inputsWithoutKey returns what a sender without the cluster key can send to the ports
// for gossip and records.
func inputsWithoutKey(r *rand.Rand) []badInput {
	hello := clientHello()
	return []badInput{
		{name: "a length of 4 GB", bytes: append([]byte{0xff, 0xff, 0xff, 0xff, 1}, randomBytes(r, 100)...)},
		{name: "TLS record of the greatest length", bytes: append([]byte{22, 3, 1, 0xff, 0xff}, randomBytes(r, 70000)...)},
		{name: "encrypted gossip of 4 GB", bytes: append([]byte{10, 0xff, 0xff, 0xff, 0xff, 1}, randomBytes(r, 100000)...)},
		{name: "compressed gossip", bytes: append([]byte{9}, randomBytes(r, 5000)...)},
		{name: "noise", bytes: randomBytes(r, 1+r.IntN(300000))},
		{name: "zeros", bytes: make([]byte, 100000)},
		{name: "HTTP", bytes: []byte("GET / HTTP/1.1\r\nHost: x\r\n\r\n")},
		{name: "half a ClientHello", bytes: hello[:len(hello)/2], keepOpen: true},
		{name: "a ClientHello and silence", bytes: hello, keepOpen: true},
		{name: "silence", keepOpen: true},
		{name: "nothing"},
	}
}

// sendBadTCP sends x to addr and waits until the POP closes the connection. It
// returns an error if the POP does not accept it, or does not close it soon.
func sendBadTCP(addr string, x badInput) error {
	c, err := net.DialTimeout("tcp", addr, harness.WaitTimeout)
	if err != nil {
		return err // nothing listens there any more
	}
	defer c.Close()
	return x.send(c.(*net.TCPConn))
}

// halfCloser is a TCP or TLS connection.
type halfCloser interface {
	net.Conn
	CloseWrite() error
}

// send writes x to c. It returns an error unless the POP then closes c.
func (x badInput) send(c halfCloser) error {
	if err := c.SetDeadline(time.Now().Add(harness.WaitTimeout)); err != nil {
		return err
	}
	_, _ = c.Write(x.bytes) // the POP may have closed the connection already
	if !x.keepOpen {
		_ = c.CloseWrite()
	}
	if _, err := io.Copy(io.Discard, c); os.IsTimeout(err) {
		return fmt.Errorf("%s keeps the connection open after %s", c.RemoteAddr(), x.name)
	}
	return nil
}

// lyingPOP is a fake peer that has the cluster key and sends invalid frames.
type lyingPOP struct{ creds *identity.Credentials }

func newLyingPOP(t testing.TB, key, name string) *lyingPOP {
	t.Helper()
	k, err := identity.ParseKey(key)
	if err != nil {
		t.Fatal(err)
	}
	n, _, err := identity.LoadNode(filepath.Join(t.TempDir(), "key"))
	if err != nil {
		t.Fatal(err)
	}
	creds, err := identity.NewCredentials(name, n, identity.NewKeyring(k))
	if err != nil {
		t.Fatal(err)
	}
	return &lyingPOP{creds}
}

// helloFrame returns the first frame on a stream, by which the lying POP introduces
// itself under a name. It is that of a POP without records.
func (x *lyingPOP) helloFrame(name string) []byte {
	b := wire.AppendUvarint(wire.AppendUvarint(nil, protocol.Oldest), protocol.Current)
	for _, s := range []string{name, fmt.Sprintf("%016x", rand.Uint64())} {
		b = append(wire.AppendUvarint(b, uint64(len(s))), s...)
	}
	b = wire.AppendVarint(b, time.Now().UnixMicro())
	return frame(1, append(b, 0, 0, 0)) // no heads, no horizon, no keyring
}

// dial tries three times, because a POP that has many handshakes drops a peer that stalls for 100 ms.
func (x *lyingPOP) dial(p *harness.POP) (c *tls.Conn, err error) {
	for range 3 {
		c, err = tls.DialWithDialer(&net.Dialer{Timeout: harness.WaitTimeout}, "tcp", harness.ReachableAddr(p.Sync), x.creds.ClientTLS(p.Node))
		if err == nil {
			break
		}
	}
	return c, err
}

// sendBadStream opens a record stream to the POP, sends what, and waits until the POP
// closes the stream. It returns an error if the POP refuses the handshake, or
// does not close the stream soon.
func (x *lyingPOP) sendBadStream(p *harness.POP, what []byte, stalls bool) error {
	c, err := x.dial(p)
	if err != nil {
		return fmt.Errorf("handshake with %s: %w", p.Node, err)
	}
	defer c.NetConn().Close()
	return badInput{name: fmt.Sprintf("%.40x", what), bytes: what, keepOpen: stalls}.send(c)
}

// TestGarbage: one of three POPs gets garbage over TCP, TLS and UDP, from
// strangers and from a peer with the cluster key. The POP refuses and counts
// it, and its memory stays bounded. All POPs serve clients meanwhile, and the
// mesh still converges.
func TestGarbage(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Time)
	r := harness.NewRand(t)
	rounds := harness.Rounds(5, 20) // each with about 40 pieces of garbage
	m := harness.NewMesh(t, 3, harness.LongConnectTimeout, harness.LittleGarbage)
	p, other := m.POPs[0], m.POPs[1]
	other.SQL(t, harness.InsertSQL(harness.StartBackend(t, "sa-1", "sa").Row(), harness.BackendRow("shared", "us", harness.RefusingAddr(t))))
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	for _, x := range m.POPs { // a row that has arrived is not at once used for routing
		harness.Eventually(t, harness.WaitTimeout, func() error { return x.CheckBackend("", "sa-1") })
	}
	before := p.ResidentMemory(t)

	ctx, stop := context.WithCancel(t.Context())
	var beside sync.WaitGroup
	defer beside.Wait()
	defer stop()
	served, peak := 0, before
	beside.Go(func() {
		for ctx.Err() == nil {
			for _, x := range m.POPs {
				if err := x.CheckBackend("", "sa-1"); err != nil {
					t.Errorf("%s, meanwhile: %v", x.Node, err)
					return
				}
				served++
			}
			peak = max(peak, p.ResidentMemory(t))
			<-time.After(50 * time.Millisecond)
		}
	})

	evil := newLyingPOP(t, m.Key, "evil")
	var all, stalling sync.WaitGroup
	thrown := 0
	try := func(wait *sync.WaitGroup, do func() error) {
		thrown++
		wait.Go(func() {
			if err := do(); err != nil {
				t.Error(err)
			}
		})
	}
	for range rounds {
		for _, x := range inputsWithoutKey(r) {
			wait := &all
			if x.keepOpen {
				wait = &stalling
			}
			try(wait, func() error { return sendBadTCP(harness.ReachableAddr(p.Sync), x) })
			try(wait, func() error { return sendBadTCP(harness.ReachableAddr(p.Gossip), x) })
		}
		for _, body := range [][]byte{randomBytes(r, 1+r.IntN(1400)), {10}, {0}, {}, append([]byte{byte(r.IntN(16))}, randomBytes(r, 60)...)} {
			try(&all, func() error { return sendBadUDP(harness.ReachableAddr(p.Gossip), body) })
		}
		after := func(b []byte) []byte { return append(evil.helloFrame("evil"), b...) }
		for _, what := range [][]byte{
			{0xff, 0xff, 0xff, 0xff, 1}, after([]byte{0xff, 0xff, 0xff, 0xff, 2}),
			after(append([]byte{0, 0x10, 0, 0, 2}, randomBytes(r, 1000)...)),                        // cut short
			after(frame(2, randomBytes(r, 1+r.IntN(2000)))), after(frame(200, randomBytes(r, 100))), // broken records, and an unknown kind of frame
			frame(2, nil), frame(1, randomBytes(r, 300)), after(frame(1, randomBytes(r, 300))), randomBytes(r, 500),
			evil.helloFrame(other.Node), // under the name of another POP
			{0, 0, 0, 0},
		} {
			try(&all, func() error { return evil.sendBadStream(p, what, false) })
		}
		try(&stalling, func() error { return evil.sendBadStream(p, nil, true) })
		other.SQL(t, "UPDATE backends SET weight=weight+1 WHERE id='shared'")
		all.Wait()
	}
	stalling.Wait()
	stop()
	beside.Wait()
	t.Logf("%d pieces of garbage; %d clients served meanwhile; memory %d MB, at most %d MB, now %d MB",
		thrown, served, before>>20, peak>>20, p.ResidentMemory(t)>>20)
	if most := before + 96<<20; peak > most && !harness.RaceDetector {
		t.Errorf("memory grew from %d to %d MB", before>>20, peak>>20)
	}
	// One stream in each round is cut short. A newer stream of the same name
	// may have replaced it before the POP read it, so it is sent again until
	// there are enough.
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if n := p.Metric(t, "edgeproxy_streams_total", `event="truncated"`); n < float64(rounds) {
			again := evil.sendBadStream(p, append(evil.helloFrame("evil"), 0, 0x10, 0, 0, 2, 1, 2, 3), false)
			return errors.Join(fmt.Errorf("%g streams were cut short, want %d", n, rounds), again)
		}
		return nil
	})
	for _, event := range []string{"handshake_refused", "garbage", "oversized", "truncated"} {
		if n := p.Metric(t, "edgeproxy_streams_total", `event="`+event+`"`); n < float64(rounds) {
			t.Errorf("/metrics counts %g streams that ended by %s, in %d rounds", n, event, rounds)
		}
	}
	for _, x := range m.POPs {
		if x.Log.CheckLine("panic") == nil {
			t.Errorf("%s panicked", x.Node)
		}
		if got := strings.TrimSpace(x.SQL(t, "SELECT count(*) FROM backends")); got != "2" {
			t.Errorf("%s has %s rows, want 2", x.Node, got)
		}
	}
	harness.WaitForMesh(t, m.POPs...)
	harness.CheckReplication(t, "after", m.POPs...)
}

func sendBadUDP(addr string, body []byte) error {
	c, err := net.Dial("udp", addr)
	if err != nil {
		return err
	}
	defer c.Close()
	_, _ = c.Write(body)
	return nil
}
