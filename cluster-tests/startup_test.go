package clustertests

import (
	"net"
	"sync"
	"testing"
	"time"
)

// freeAddress returns an address where nothing listens now. On Linux no other
// test gets it meanwhile, and clients that wait for a listener there connect
// from another address: from the same one the kernel may give them the same
// port, and they would connect to themselves.
func freeAddress(t testing.TB) string {
	t.Helper()
	for {
		ln := listen(t)
		addr := ln.Addr().String()
		stopListening(ln)
		if _, given := givenAddresses.LoadOrStore(addr, true); !given {
			return addr
		}
	}
}

// givenAddresses has the addresses that freeAddress has returned. Where all tests
// share 127.0.0.1, the kernel may soon choose a released port again.
var givenAddresses sync.Map

// TestStartUp measures how long after exec the first connection is accepted,
// and how long until it is served: ten seconds at most. It runs beside no other
// test, because it measures.
func TestStartUp(t *testing.T) {
	const rounds = 10
	p := newPOP(t)
	p.seed(t, startBackends(t, "sa")...)
	from := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}, Timeout: waitTimeout}
	var accepted, served []time.Duration
	for range rounds {
		addr := freeAddress(t)
		p.env = append(p.env, "EDGEPROXY_LISTEN_ADDR="+addr)
		began := time.Now()
		p.launch(t)
		var c net.Conn
		for {
			var err error
			if c, err = from.Dial("tcp", addr); err == nil {
				break
			}
			if time.Since(began) > waitTimeout {
				t.Fatal(err)
			}
			<-time.After(200 * time.Microsecond)
		}
		accepted = append(accepted, time.Since(began))
		if err := c.SetDeadline(time.Now().Add(waitTimeout)); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		served = append(served, time.Since(began))
		c.Close()
		p.stop(t)
	}
	t.Logf("after exec: first connection accepted %s, served %s (medians of %d)", median(accepted), median(served), rounds)
	if m := median(served); m > 10*time.Second {
		t.Errorf("the first connection was served after %s", m)
	}
}
