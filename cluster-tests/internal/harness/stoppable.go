package harness

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/testkit"
)

// StoppableBackend is a backend that can be shut and reopened. While it is shut, its port
// refuses connections. Open ones are reset, as if the process were killed.
type StoppableBackend struct {
	Addr netip.AddrPort

	Mu      sync.Mutex
	ln      net.Listener
	Open    map[net.Conn]bool
	Clients int // connections of clients; checks end theirs with a reset
	Peak    int // greatest number of open connections
}

func NewStoppableBackend(t testing.TB) *StoppableBackend {
	t.Helper()
	d := &StoppableBackend{Open: map[net.Conn]bool{}}
	ln := Listen(t)
	d.Addr = AddrOf(ln)
	d.Serve(ln)
	t.Cleanup(d.Stop)
	return d
}

func (d *StoppableBackend) Serve(ln net.Listener) {
	d.Mu.Lock()
	defer d.Mu.Unlock()
	d.ln = ln
	go func() { // ends with the listener
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			d.Mu.Lock()
			shut := d.ln != ln
			if !shut {
				d.Open[c] = true
				d.Peak = max(d.Peak, len(d.Open))
			}
			d.Mu.Unlock()
			if shut {
				c.Close()
				continue
			}
			if _, err := fmt.Fprintf(c, "Backend: %s | Region: sa | Your IP: x\n", d.Addr); err == nil {
				go d.waitForPeer(c)
			}
		}
	}()
}

// waitForPeer waits until the other side sends something or disconnects. A check disconnects at once.
func (d *StoppableBackend) waitForPeer(c net.Conn) {
	_, err := c.Read(make([]byte, 1))
	d.Mu.Lock()
	defer d.Mu.Unlock()
	if err == nil || !strings.Contains(err.Error(), "reset") {
		d.Clients++
	}
	c.Close()
	delete(d.Open, c)
}

func (d *StoppableBackend) Stop() {
	d.Mu.Lock()
	defer d.Mu.Unlock()
	if d.ln != nil {
		testkit.StopListening(d.ln)
		d.ln = nil
	}
	for c := range d.Open {
		_ = c.(*net.TCPConn).SetLinger(0)
		c.Close()
	}
}

func (d *StoppableBackend) Restart(t testing.TB) {
	t.Helper()
	ln, err := net.Listen("tcp", d.Addr.String())
	if err != nil {
		t.Fatal(err)
	}
	d.Serve(ln)
}
