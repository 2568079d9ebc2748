package mux

import (
	"cmp"
	"context"
	"time"
)

// Ping returns nil when a peer has answered on the link that a new client would get. It dials a link if there is none.
func (t *Mux) Ping(ctx context.Context, peer string) error {
	l, err := t.awaitLink(ctx, peer)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.progress.Broadcast()
	})()
	l.mu.Lock()
	defer l.mu.Unlock()
	answered := l.main.pingsDone
	for l.pingLocked(l.main); l.err == nil && ctx.Err() == nil; l.progress.Wait() {
		if l.main.pingsDone != answered {
			return nil
		}
	}
	return cmp.Or(l.err, ctx.Err())
}

// LinkID implements dialer.LinkConn. See Mux.LinkID.
func (c *clientConn) LinkID() uint32 { return c.link.id }

// Ping implements dialer.LinkConn.
func (c *clientConn) Ping() {
	l := c.link
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err == nil && l.main.askedAt.IsZero() {
		l.pingLocked(l.main)
	}
}

// Unanswered implements dialer.LinkConn.
func (c *clientConn) Unanswered() time.Duration {
	l := c.link
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.main.askedAt.IsZero() {
		return 0
	}
	return time.Since(l.main.askedAt)
}
