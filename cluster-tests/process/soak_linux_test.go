package process

import (
	"cmp"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// clientLoad simulates loadClients clients of a POP. Each opens one connection after
// the other, at a fixed rate or as fast as it can.
type clientLoad struct {
	pop      *harness.POP
	served   atomic.Int64
	failed   atomic.Int64
	mu       sync.Mutex
	firstErr error // the first failure
}

const loadClients = 16

// run connects until stop is closed. rate is the connections a second of all
// clients together; 0 means no limit.
func (l *clientLoad) run(rate float64, stop <-chan struct{}) {
	var all sync.WaitGroup
	for client := range loadClients {
		all.Go(func() {
			pace := make(<-chan time.Time)
			if rate > 0 {
				tick := time.NewTicker(time.Duration(loadClients / rate * float64(time.Second)))
				defer tick.Stop()
				pace = tick.C
			}
			for i := client; ; i += loadClients {
				if rate > 0 {
					select {
					case <-stop:
						return
					case <-pace:
					}
				}
				select {
				case <-stop:
					return
				default:
				}
				if err := l.runClient(i); err != nil {
					l.failed.Add(1)
					l.mu.Lock()
					l.firstErr = cmp.Or(l.firstErr, err)
					l.mu.Unlock()
					continue
				}
				l.served.Add(1)
			}
		})
	}
	all.Wait()
}

// runClient connects as one of 5,000 clients and has data echoed: 64 bytes, or a
// megabyte on every 50th connection. It closes the connection in one of several
// ways.
func (l *clientLoad) runClient(i int) error {
	n := i % 5000
	c, err := l.pop.Dial(harness.ProxyHeader(2, fmt.Sprintf("200.160.%d.%d", n/250, 1+n%250)))
	if err != nil {
		return err
	}
	defer c.Close()
	chunk, chunks := 64, 1
	if i%50 == 0 {
		chunk, chunks = 64<<10, 16
	}
	buf := make([]byte, chunk)
	for range chunks {
		if _, err := c.Write(buf); err != nil {
			return err
		}
		if _, err := io.ReadFull(c, buf); err != nil {
			return err
		}
	}
	switch i % 4 {
	case 0:
		return c.SetLinger(0) // a reset
	case 1: // waits until the other side has closed, too
		if err := c.CloseWrite(); err != nil {
			return err
		}
		if n, err := c.Read(buf); n > 0 || err != io.EOF {
			return fmt.Errorf("%d bytes after the end, %v", n, err)
		}
	}
	return nil
}

// runFor runs the load for the time lasts, and calls meanwhile at the same
// time, if it is not nil. It returns the number of connections served in a
// second.
func (l *clientLoad) runFor(rate float64, lasts time.Duration, meanwhile func()) float64 {
	before, began, stop := l.served.Load(), time.Now(), make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() { l.run(rate, stop) })
	if meanwhile != nil {
		meanwhile()
	}
	<-time.After(lasts - time.Since(began))
	took := time.Since(began)
	close(stop)
	running.Wait()
	return float64(l.served.Load()-before) / took.Seconds()
}

// resourceUse is the resource use of a POP's process; memory is in bytes.
type resourceUse struct{ memory, descriptors, goroutines int }

func (h resourceUse) String() string {
	return fmt.Sprintf("%.1f MB, %d descriptors, %d goroutines", float64(h.memory)/(1<<20), h.descriptors, h.goroutines)
}

// resourceUseOf returns the resource use of the POP's process. It asks the POP for
// the number of goroutines, which needs an API token.
func resourceUseOf(t testing.TB, p *harness.POP) resourceUse {
	t.Helper()
	return resourceUse{p.ResidentMemory(t), p.Descriptors(t), p.Goroutines(t)}
}

// medianUse returns the median of each figure.
func medianUse(all []resourceUse) resourceUse {
	of := func(figure func(resourceUse) int) int {
		var list []int
		for _, h := range all {
			list = append(list, figure(h))
		}
		slices.Sort(list)
		return list[len(list)/2]
	}
	return resourceUse{of(func(h resourceUse) int { return h.memory }), of(func(h resourceUse) int { return h.descriptors }), of(func(h resourceUse) int { return h.goroutines })}
}

// expectNoGrowth fails the test if a figure is clearly higher in to than in from.
func expectNoGrowth(t *testing.T, when string, from, to resourceUse) {
	t.Helper()
	if to.memory > from.memory+from.memory/10+4<<20 || to.descriptors > from.descriptors+32 || to.goroutines > from.goroutines+32 {
		t.Errorf("%s: %v has become %v", when, from, to)
	}
}

// TestSoak: at 60 % of the highest load, for ten seconds or -minutes, a POP's
// memory, descriptors and goroutines do not grow and all clients are served.
// Afterwards the POP uses no more than before. The variants run each relay for a minute.
//
//	EDGEPROXY_TEST=all go test ./cluster-tests/process -run Soak -timeout 90m -minutes 30
func TestSoak(t *testing.T) {
	needs.Declare(t, needs.Machine, needs.Stopwatch) // the load must be steady
	lasts, relays := 10*time.Second, []string{"reactor"}
	if needs.IsTimed(t) || *harness.Minutes > 0 {
		lasts, relays = time.Minute, append(relays, "goroutine")
	}
	if *harness.Minutes > 0 {
		lasts = time.Duration(*harness.Minutes * float64(time.Minute))
	}
	if end, ok := t.Deadline(); ok && time.Until(end) < 2*lasts+time.Minute {
		t.Fatalf("this lasts twice %v: give -timeout", lasts)
	}
	for _, relay := range relays {
		t.Run(relay, func(t *testing.T) { testSoak(t, lasts, "EDGEPROXY_RELAY="+relay, harness.LittleGarbage) })
	}
}

func testSoak(t *testing.T, lasts time.Duration, env ...string) {
	echo := func(c *net.TCPConn) {
		_, _ = io.CopyBuffer(struct{ io.Writer }{c}, struct{ io.Reader }{c}, make([]byte, 16<<10))
	}
	rows := []harness.Row{harness.BackendRow("sa-1", "sa", harness.StartHandler(t, echo)), harness.BackendRow("us-1", "us", harness.StartHandler(t, echo)), harness.BackendRow("sa-2", "sa", harness.StartHandler(t, echo))}
	env = append(slices.Concat(env, harness.TrustProxyHeaders), harness.NoHealthChecks, "EDGEPROXY_LOG_LEVEL=info", "EDGEPROXY_API_TOKEN=soak")
	p := harness.NewPOP(t, env...)
	p.Token = "soak"
	p.Seed(t, rows...)
	p.Start(t)
	l := &clientLoad{pop: p}
	most := l.runFor(0, max(5*time.Second, min(lasts/10, 15*time.Second)), nil)
	p.WaitForNoConnections(t)
	rested := resourceUseOf(t, p)

	var samples []resourceUse
	served := l.runFor(0.6*most, lasts, func() {
		const parts = 60
		for range parts {
			<-time.After(lasts / parts)
			samples = append(samples, resourceUseOf(t, p))
		}
	})
	p.WaitForNoConnections(t)
	after := resourceUseOf(t, p)
	third := len(samples) / 3
	early, late := medianUse(samples[:third]), medianUse(samples[2*third:])
	t.Logf("%.0f connections a second for %v, %d in all, of at most %.0f", served, lasts, l.served.Load(), most)
	t.Logf("under load at first %v; at last %v", early, late)
	t.Logf("at rest before %v; after %v", rested, after)
	if n := l.failed.Load(); n > 0 {
		t.Errorf("%d were not served: %v", n, l.firstErr)
	}
	expectNoGrowth(t, "under load", early, late)
	expectNoGrowth(t, "at rest", rested, after)
}
