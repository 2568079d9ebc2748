package main

import (
	"context"
	"os/signal"
	"syscall"
	"time"
)

// repeatWindow is the time after a SIGTERM or SIGINT in which further ones are ignored: timeout(1) of coreutils
// signals its child, and then the group that the child is in. A later signal ends the process at once.
const repeatWindow = 250 * time.Millisecond

// untilSignal returns a context that ends with SIGTERM or SIGINT. A second signal, at least
// repeatWindow after the first, kills the process as if signals were not handled.
func untilSignal(ctx context.Context) context.Context {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM, syscall.SIGINT)
	// stop is not called when the work is done: the process ends then, and a
	// signal that comes late would make it look as if it had been killed.
	context.AfterFunc(ctx, func() { time.AfterFunc(repeatWindow, stop) })
	return ctx
}

// untilHangup returns a context that SIGHUP ends with a cause, unless that signal is ignored, as with nohup.
func untilHangup(ctx context.Context, cause error) context.Context {
	if signal.Ignored(syscall.SIGHUP) {
		return ctx
	}
	hungUp, stop := signal.NotifyContext(context.Background(), syscall.SIGHUP)
	ctx, cancel := context.WithCancelCause(ctx)
	context.AfterFunc(hungUp, func() {
		cancel(cause)
		stop()
	})
	return ctx
}
