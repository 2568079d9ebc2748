// Package sleep pauses a goroutine that must end with its context, and chooses the pauses of background work.
package sleep

import (
	"context"
	"time"
)

// For waits for d. It returns false, at once, if ctx ends first.
func For(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
