package clustertests

import (
	"net"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// TestStartUp measures how long after exec the first connection is accepted,
// and how long until it is served: ten seconds at most. It runs beside no other
// test, because it measures.
func TestStartUp(t *testing.T) {
	const rounds = 10
	p := harness.NewPOP(t)
	p.Seed(t, harness.StartBackends(t, "sa")...)
	from := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}, Timeout: harness.WaitTimeout}
	var accepted, served []time.Duration
	for range rounds {
		addr := harness.FreeAddress(t)
		p.Env = append(p.Env, "EDGEPROXY_LISTEN_ADDR="+addr)
		began := time.Now()
		p.Launch(t)
		var c net.Conn
		for {
			var err error
			if c, err = from.Dial("tcp", addr); err == nil {
				break
			}
			if time.Since(began) > harness.WaitTimeout {
				t.Fatal(err)
			}
			<-time.After(200 * time.Microsecond)
		}
		accepted = append(accepted, time.Since(began))
		if err := c.SetDeadline(time.Now().Add(harness.WaitTimeout)); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		served = append(served, time.Since(began))
		c.Close()
		p.Stop(t)
	}
	t.Logf("after exec: first connection accepted %s, served %s (medians of %d)", harness.Median(accepted), harness.Median(served), rounds)
	if m := harness.Median(served); m > 10*time.Second {
		t.Errorf("the first connection was served after %s", m)
	}
}
