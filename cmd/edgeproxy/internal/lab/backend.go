package lab

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/internal/mockbackend"
)

// backend is a mock backend. It can be killed and started again at the same address.
type backend struct {
	id     string
	region geo.Region
	addr   *net.TCPAddr

	mu                   sync.Mutex
	stop                 context.CancelFunc // nil if the backend is dead
	stopped              chan struct{}
	openConns, peakConns int
}

// Backends use ports that no system chooses by itself (Linux: 32768 and above, macOS: 49152 and
// above). So no other program gets the port of a dead backend, and no connection to such a port
// connects to itself.
const minPort, maxPort = 20000, 29999

var (
	firstPort  = rand.Uint32N(maxPort - minPort) // random, because other processes may run labs too
	portsTaken atomic.Uint32
)

// nextPort returns the ports in turn, so that no lab of this process gets the port of a dead backend.
func nextPort() int { return minPort + int((firstPort+portsTaken.Add(1))%(maxPort-minPort)) }

// newBackend creates a backend and starts it on a free port. start is called once for each port
// that is tried.
func newBackend(start func(*backend) error, id string, region geo.Region) (*backend, error) {
	b := &backend{id: id, region: region}
	for range 200 {
		b.addr = &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: nextPort()}
		err := start(b)
		if err == nil {
			return b, nil
		}
		if !errors.Is(err, syscall.EADDRINUSE) {
			return nil, err
		}
	}
	return nil, fmt.Errorf("cannot start backend %s: no free port between %d and %d", id, minPort, maxPort)
}

// start listens on b.addr, and serves until kill is called or ctx ends. The goroutine is added to
// running.
func (b *backend) start(ctx context.Context, running *sync.WaitGroup) error {
	mock, err := mockbackend.NewTCP(mockbackend.Config{ID: b.id, Region: string(b.region)})
	if err != nil {
		return err
	}
	ln, err := net.ListenTCP("tcp", b.addr)
	if err != nil {
		return fmt.Errorf("cannot start backend %s: %w", b.id, err)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	ctx, b.stop = context.WithCancel(ctx)
	stopped := make(chan struct{})
	b.stopped = stopped
	running.Go(func() {
		defer close(stopped)
		_ = mock.Serve(ctx, &countingListener{ln, b}) // returns when ctx ends
	})
	return nil
}

// kill stops the backend like a killed process: open connections break and new ones are refused.
// The backend must be alive.
func (b *backend) kill() {
	b.mu.Lock()
	stop, stopped := b.stop, b.stopped
	b.stop = nil
	b.mu.Unlock()
	stop()
	<-stopped
}

// alive reports whether the backend serves.
func (b *backend) alive() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.stop != nil
}

// open returns the number of open connections.
func (b *backend) open() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.openConns
}

// peak returns the highest number of connections that were open at the same time.
func (b *backend) peak() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.peakConns
}

func (b *backend) addConns(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.openConns += n
	b.peakConns = max(b.peakConns, b.openConns)
}

// countingListener counts the connections of a backend. This number is exact, and does not depend
// on what the POPs report.
type countingListener struct {
	net.Listener
	backend *backend
}

func (l *countingListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	l.backend.addConns(1)
	return &countedConn{Conn: c, onClose: sync.OnceFunc(func() { l.backend.addConns(-1) })}, nil
}

type countedConn struct {
	net.Conn
	onClose func()
}

func (c *countedConn) Close() error {
	defer c.onClose()
	return c.Conn.Close()
}
