package process

import (
	"fmt"
	"syscall"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestIdleConnections: each of 5,000 idle connections takes two descriptors and at most 1
// KB of memory, or 12 KB if the relay uses goroutines. All still work afterwards.
func TestIdleConnections(t *testing.T) {
	needs.Declare(t, needs.CPU)
	const (
		connections   = 5000
		fewOfItsOwn   = 16 // descriptors for other things than connections: a log, a request
		neededByTests = 2*connections + 1000
	)
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	if limit.Cur < neededByTests {
		limit.Cur = neededByTests
		if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
			t.Fatalf("this test needs %d descriptors (ulimit -n), the hard limit is %d: %v", neededByTests, limit.Max, err)
		}
	}

	p := harness.StartPOP(t, harness.StartBackends(t, "sa"), harness.NoAffinity, harness.LongConnectTimeout, "EDGEPROXY_LOG_LEVEL=info")
	mostMemory := 1 << 10 // bytes per connection
	if p.Setting(harness.RelayPath) == "goroutine" {
		mostMemory = 12 << 10
	}
	warm, err := p.OpenMany(200)
	harness.CloseAll(warm)
	if err != nil {
		t.Fatal(err)
	}
	p.WaitForNoConnections(t)
	fdsBefore, memoryBefore := p.Descriptors(t), p.ResidentMemory(t)

	visits, err := p.OpenMany(connections)
	defer harness.CloseAll(visits)
	if err != nil {
		t.Fatal(err)
	}
	if n := p.Status(t).Connections; n != connections {
		t.Errorf("status counts %d connections, want %d", n, connections)
	}
	fds := p.Descriptors(t) - fdsBefore
	if fds < 2*connections-fewOfItsOwn || fds > 2*connections+fewOfItsOwn {
		t.Errorf("%d connections took %d descriptors, want 2 each", connections, fds)
	}
	each := func() int { return (p.ResidentMemory(t) - memoryBefore) / connections }
	first := each()
	if harness.RaceDetector {
		t.Logf("%d idle connections: %.4f descriptors each; memory means nothing with the race detector", connections, float64(fds)/connections)
	} else {
		harness.Eventually(t, harness.WaitTimeout, func() error { // memory that was needed to open them is freed later
			if n := each(); n > mostMemory {
				return fmt.Errorf("%d bytes of memory a connection, want at most %d", n, mostMemory)
			}
			return nil
		})
		t.Logf("%d idle connections: %.4f descriptors and %.1f KB of memory each (%.1f KB at first)",
			connections, float64(fds)/connections, float64(each())/1024, float64(first)/1024)
	}

	for i, v := range visits {
		if err := v.Echo("still there?"); err != nil {
			t.Fatalf("connection %d: %v", i, err)
		}
	}
	one := p.ConnectToBackend(t, "")
	one.CheckAlive(t)
	harness.CloseAll(append(visits, one))
	p.WaitForNoConnections(t)
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if n := p.Descriptors(t); n > fdsBefore+fewOfItsOwn {
			return fmt.Errorf("%d descriptors after all have gone, %d before", n, fdsBefore)
		}
		return nil
	})
}
