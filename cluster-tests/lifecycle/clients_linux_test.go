//go:build slow

package lifecycle

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// clientTimeout is the limit of an attempt. It is longer than a POP waits for a backend.
const clientTimeout = 15 * time.Second

// client uses one service at one POP steadily, and records its failures. It connects for each
// exchange, or it keeps one connection open.
type client struct {
	pop, addr string
	service   service
	tls       *tls.Config // nil: no TLS
	keepsOpen bool
	timeline  *timeline
	pace      *pace

	// Only for HTTP services.
	transport     *http.Transport
	page          string                  // empty: /
	directoryPath *atomic.Pointer[string] // that of the deployment

	attempts     atomic.Int64 // that have ended
	beganAt      atomic.Int64 // unix ns of the end of its last pause; 0 during a pause
	failingSince atomic.Int64 // unix ns of the first of its failed attempts in a row; 0 after a success
	failures     atomic.Int64 // in a row
	reconnect    atomic.Bool  // asks it to close the connection that it keeps open
}

// waitsLong reports whether its current attempt has taken seconds.
func (c *client) waitsLong() bool {
	at := c.beganAt.Load()
	return at != 0 && time.Since(time.Unix(0, at)) > 2*time.Second
}

func (c *client) hasTrouble() bool { return c.failures.Load() > 0 || c.waitsLong() }

// clientGroup is the clients at one POP.
type clientGroup struct {
	clients []*client
	ctx     context.Context // ends when they stop
	cancel  context.CancelFunc
	running sync.WaitGroup
}

func startClients(ctx context.Context, clients []*client) *clientGroup {
	ctx, cancel := context.WithCancel(ctx)
	g := &clientGroup{clients: clients, ctx: ctx, cancel: cancel}
	for _, c := range clients {
		g.running.Go(func() {
			for ctx.Err() == nil {
				c.visit(ctx)
			}
		})
	}
	return g
}

// stop waits for the attempts that have begun.
func (g *clientGroup) stop() {
	g.cancel()
	g.running.Wait()
}

// visit makes one connection, and uses it as long as the client keeps it.
func (c *client) visit(ctx context.Context) {
	c.reconnect.Store(false)
	if c.transport != nil {
		c.visitByHTTP(ctx)
		return
	}
	began := time.Now()
	conn, err := c.connect()
	if err == nil {
		defer conn.Close()
	}
	c.finish(ctx, began, unserved, err)
	for err == nil && c.keepsOpen && !c.reconnect.Load() && ctx.Err() == nil {
		previous := began // the connection may have broken at any time since it last worked
		began = time.Now()
		err = c.use(conn)
		c.finish(ctx, previous, cut, err)
	}
}

// try makes one exchange on a new connection, and records nothing.
func (c *client) try() error {
	if c.transport != nil {
		_, err := c.sendRequest()
		return err
	}
	conn, err := c.connect()
	if err != nil {
		return err
	}
	return conn.Close()
}

// connect returns a connection on which one exchange has succeeded.
func (c *client) connect() (net.Conn, error) {
	conn, err := net.DialTimeout("tcp", c.addr, clientTimeout)
	if err != nil {
		return nil, err
	}
	if c.tls != nil {
		conn = tls.Client(conn, c.tls)
	}
	if err := c.use(conn); err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

func (c *client) use(conn net.Conn) error {
	if err := conn.SetDeadline(time.Now().Add(clientTimeout)); err != nil {
		return err
	}
	if c.service.request != nil {
		return c.service.request(conn)
	}
	return exchange(conn, c.service.name)
}

// finish ends an attempt and pauses. It records an error with the symptom s, unless the error
// shows another one.
func (c *client) finish(ctx context.Context, began time.Time, s symptom, err error) {
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		s = refused
	case errors.Is(err, errMixedUp):
		s = mixedUp
	}
	if err != nil {
		c.timeline.record(failure{from: began, to: time.Now(), pop: c.pop, service: c.service.name, symptom: s, err: err})
		c.failingSince.CompareAndSwap(0, max(began.UnixNano(), c.beganAt.Load()))
		c.failures.Add(1)
	} else {
		c.failures.Store(0)
		c.failingSince.Store(0)
	}
	c.beganAt.Store(0)
	c.attempts.Add(1)
	pause := fastPause
	if c.keepsOpen {
		pause = keptPause
	}
	c.pace.pause(ctx, c.pop, c.service, pause)
	c.beganAt.Store(time.Now().UnixNano())
}
