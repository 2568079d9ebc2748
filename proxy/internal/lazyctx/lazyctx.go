// Package lazyctx has cheaper forms of context.WithCancelCause and context.AfterFunc, which behave like the originals.
//
// Most requests never select on their context, and wait for at most one backend. Package context would still allocate a
// channel and a map for the request's context, and again for its parent. A lazy context creates an ordinary one only
// when its Done or Value is called.
package lazyctx

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"
)

type lazy struct {
	parent      context.Context
	isCancelled atomic.Bool // cause is set

	mu         sync.Mutex
	cause      error           // of cancel, if that came before the parent's end
	onEnd      func()          // of the first AfterFunc, or nil
	stopOnEnd  func() bool     // keeps the parent from calling onEnd
	full       context.Context // nil until Done or Value needs it
	cancelFull context.CancelCauseFunc
}

// WithCancelCause is context.WithCancelCause. The parent must have no cause of its own, as a context of net/http has none:
// a function of AfterFunc could see context.Canceled in its place.
func WithCancelCause(parent context.Context) (context.Context, context.CancelCauseFunc) {
	c := &lazy{parent: parent}
	return c, c.cancel
}

// AfterFunc is context.AfterFunc. It is cheaper for the first function of a lazy context, which waits for the parent directly.
func AfterFunc(ctx context.Context, f func()) (stop func() bool) {
	c, isLazy := ctx.(*lazy)
	if !isLazy {
		return context.AfterFunc(ctx, f)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.onEnd != nil || c.cause != nil {
		return context.AfterFunc(c.fullLocked(), f)
	}
	c.onEnd, c.stopOnEnd = f, context.AfterFunc(c.parent, f)
	return c.stopOnEnd
}

func (c *lazy) cancel(cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.Err() != nil {
		return
	}
	c.cause = cmp.Or(cause, context.Canceled)
	c.isCancelled.Store(true)
	if c.full != nil {
		c.cancelFull(c.cause)
	}
	if c.onEnd != nil && c.stopOnEnd() {
		go c.onEnd()
	}
}

func (c *lazy) Err() error {
	if c.isCancelled.Load() {
		return context.Canceled
	}
	return c.parent.Err()
}

func (c *lazy) Deadline() (time.Time, bool) { return c.parent.Deadline() }

func (c *lazy) Done() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.fullLocked().Done()
}

// Value also serves context.Cause, which finds the cause by a key of its own.
func (c *lazy) Value(key any) any {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.fullLocked().Value(key)
}

// fullLocked returns an ordinary context that ends with c, and for the same cause.
func (c *lazy) fullLocked() context.Context {
	switch {
	case c.full != nil:
	case c.cause != nil:
		c.full, c.cancelFull = context.WithCancelCause(context.WithoutCancel(c.parent)) // the parent may have ended since
		c.cancelFull(c.cause)
	default:
		c.full, c.cancelFull = context.WithCancelCause(c.parent)
	}
	return c.full
}
