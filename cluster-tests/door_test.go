package clustertests

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
)

// stoppableBackend is a backend that can be shut and reopened. While it is shut, its port
// refuses connections. Open ones are reset, as if the process were killed.
type stoppableBackend struct {
	addr netip.AddrPort

	mu      sync.Mutex
	ln      net.Listener
	open    map[net.Conn]bool
	clients int // connections of clients; checks end theirs with a reset
	peak    int // greatest number of open connections
}

func newStoppableBackend(t testing.TB) *stoppableBackend {
	t.Helper()
	d := &stoppableBackend{open: map[net.Conn]bool{}}
	ln := listen(t)
	d.addr = addrOf(ln)
	d.serve(ln)
	t.Cleanup(d.stop)
	return d
}

func (d *stoppableBackend) serve(ln net.Listener) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.ln = ln
	go func() { // ends with the listener
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			d.mu.Lock()
			shut := d.ln != ln
			if !shut {
				d.open[c] = true
				d.peak = max(d.peak, len(d.open))
			}
			d.mu.Unlock()
			if shut {
				c.Close()
				continue
			}
			if _, err := fmt.Fprintf(c, "Backend: %s | Region: sa | Your IP: x\n", d.addr); err == nil {
				go d.waitForPeer(c)
			}
		}
	}()
}

// waitForPeer waits until the other side sends something or disconnects. A check disconnects at once.
func (d *stoppableBackend) waitForPeer(c net.Conn) {
	_, err := c.Read(make([]byte, 1))
	d.mu.Lock()
	defer d.mu.Unlock()
	if err == nil || !strings.Contains(err.Error(), "reset") {
		d.clients++
	}
	c.Close()
	delete(d.open, c)
}

func (d *stoppableBackend) stop() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ln != nil {
		stopListening(d.ln)
		d.ln = nil
	}
	for c := range d.open {
		_ = c.(*net.TCPConn).SetLinger(0)
		c.Close()
	}
}

func (d *stoppableBackend) restart(t testing.TB) {
	t.Helper()
	ln, err := net.Listen("tcp", d.addr.String())
	if err != nil {
		t.Fatal(err)
	}
	d.serve(ln)
}
