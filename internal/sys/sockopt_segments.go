package sys

import (
	"context"
	"syscall"
)

// smallSegment is a TCP segment size (MSS) whose packets fit into 1,280 bytes, the least MTU of IPv6.
const smallSegment = 1200

type smallSegmentsKey struct{}

// WithSmallSegments returns a context that makes LimitSegments act.
func WithSmallSegments(ctx context.Context) context.Context {
	return context.WithValue(ctx, smallSegmentsKey{}, true)
}

// WantsSmallSegments reports whether ctx comes from WithSmallSegments.
func WantsSmallSegments(ctx context.Context) bool { return ctx.Value(smallSegmentsKey{}) != nil }

// LimitSegments makes both ends of a new connection send small packets if ctx asks for that. It is a net.Dialer's
// ControlContext.
func LimitSegments(ctx context.Context, _, _ string, c syscall.RawConn) error {
	if !WantsSmallSegments(ctx) {
		return nil
	}
	return c.Control(func(fd uintptr) { _ = setMaxSegment(int(fd), smallSegment) }) // most paths work without it
}
