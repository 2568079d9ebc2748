package membership_test

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/gossip/memnet"
	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/rs/zerolog"
	"go.uber.org/goleak"
)

// testTimeout is long enough for a machine under load.
const testTimeout = 60 * time.Second

// TestMain checks that Run leaves no goroutines behind. Some timers of memberlist and serf end up
// to three probe intervals or three seconds after Shutdown.
func TestMain(m *testing.M) {
	// Parallel tests mostly wait for timers, so two cores can run many.
	if err := flag.Set("test.parallel", "12"); err != nil {
		panic(err)
	}
	goleak.VerifyTestMain(leakChecker{m})
}

type leakChecker struct{ *testing.M }

func (l leakChecker) Run() int {
	code := l.M.Run()
	for deadline := time.Now().Add(15 * time.Second); time.Now().Before(deadline); {
		if goleak.Find() == nil {
			break
		}
	}
	return code
}

// node is a membership.Pool that runs.
type node struct {
	*membership.Pool
	name string
	log  *logBuffer
	stop func() // stops it like a crash, and waits for Run
	err  func() error
}

// logBuffer has the log of a node.
type logBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func (l *logBuffer) count(text string) int { return strings.Count(l.String(), text) }

var loopbackHosts atomic.Uint32

// loopbackAddr returns a loopback address that no other test binds, so that no other test gets a
// port that this one has closed and wants to reuse. On a Mac it is always 127.0.0.1.
func loopbackAddr() netip.AddrPort {
	if !testkit.HasManyHosts() {
		return netip.MustParseAddrPort("127.0.0.1:0")
	}
	n := loopbackHosts.Add(1)
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 83, byte(n >> 8), byte(n)}), 0)
}

// start runs a node and waits until it listens, by default on a port of loopback. The node stops at
// the end of the test.
func start(t testing.TB, cfg membership.Config) *node {
	t.Helper()
	if !cfg.Bind.IsValid() && cfg.Transport == nil {
		cfg.Bind = loopbackAddr()
	}
	l := &logBuffer{}
	p, err := membership.New(cfg, zerolog.New(l))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	done := make(chan error, 1)
	go func() { done <- p.Run(ctx) }()
	<-p.Started()
	var once sync.Once
	var result error
	n := &node{Pool: p, name: cfg.Node, log: l}
	n.stop = func() {
		once.Do(func() {
			cancel()
			result = <-done
		})
	}
	n.err = func() error { n.stop(); return result }
	t.Cleanup(func() {
		n.stop()
		if result != nil {
			t.Errorf("%s: run: %v", cfg.Node, result)
		}
		if t.Failed() {
			t.Logf("%s logged:\n%s", cfg.Node, l)
		}
	})
	return n
}

// statuses returns the members as in "a=alive b=failed".
func (n *node) statuses() string {
	var b []string
	for _, m := range n.Members() {
		b = append(b, m.Name+"="+m.Status)
	}
	return strings.Join(b, " ")
}

func (n *node) member(name string) membership.Member {
	all := n.Members()
	if i := slices.IndexFunc(all, func(m membership.Member) bool { return m.Name == name }); i >= 0 {
		return all[i]
	}
	return membership.Member{}
}

// eventually calls ok every 20 ms until it returns true, and returns how long that took.
func eventually(t testing.TB, what string, within time.Duration, ok func() bool) time.Duration {
	t.Helper()
	begin := time.Now()
	for !ok() {
		if time.Since(begin) > within {
			t.Fatalf("not within %v: %s", within, what)
		}
		tick := time.NewTimer(20 * time.Millisecond)
		<-tick.C
	}
	return time.Since(begin)
}

// waitFor waits until statuses returns want.
func (n *node) waitFor(t testing.TB, want string) time.Duration {
	t.Helper()
	return n.waitForWithin(t, testTimeout, want)
}

func (n *node) waitForWithin(t testing.TB, within time.Duration, want string) time.Duration {
	t.Helper()
	begin := time.Now()
	for n.statuses() != want {
		if time.Since(begin) > within {
			t.Fatalf("%s sees %s after %v, want %s", n.name, n.statuses(), within, want)
		}
		tick := time.NewTimer(20 * time.Millisecond)
		<-tick.C
	}
	return time.Since(begin)
}

// bubble runs f in a testing/synctest bubble, with a network of its own.
func bubble(t *testing.T, cfg memnet.Config, f func(t *testing.T, net *memnet.Net)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		net := memnet.New(cfg)
		t.Cleanup(func() {
			net.Close()
			time.Sleep(membership.Linger)
		})
		f(t, net)
	})
}

// startMesh starts nodes n00, n01 … at 10.0.0.1, 10.0.0.2 … and waits until all have joined.
func startMesh(t testing.TB, net *memnet.Net, size int, timing membership.Timing) []*node {
	t.Helper()
	var nodes []*node
	for i := range size {
		nodes = append(nodes, start(t, membership.Config{
			Node: fmt.Sprintf("n%02d", i), Transport: net.Host(hostAddr(i)).Transport(7946), Timing: timing,
			Join: []string{hostAddr(0) + ":7946"},
		}))
	}
	for _, n := range nodes {
		eventually(t, n.name+" sees all", 2*time.Minute, func() bool { return len(n.Members()) == size && !strings.Contains(n.statuses(), "failed") })
	}
	return nodes
}

func hostAddr(i int) string { return fmt.Sprintf("10.0.%d.%d", i/250, i%250+1) }
