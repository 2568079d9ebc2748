package checker

import (
	"context"
	"errors"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// A worker may answer nothing while it runs a job. After a timeout it therefore gets one check that waits for the end
// of the job. Short checks would fill its listen queue, and would miss the moment between two jobs.

// busyPeriod is a time in which a backend has neither passed a check nor served a request.
type busyPeriod struct {
	since  time.Time // of the first timeout; zero outside such a time
	served uint32    // see Config.Busy
}

// checkPatiently is check, but waits for a backend that is busy. If isExcused is true, err says nothing about it.
func (c *Checker) checkPatiently(ctx context.Context, b *backend) (redirect string, isExcused bool, err error) {
	redirect, err = c.check(ctx, b.Target)
	if c.busy != nil && errors.Is(err, ErrTimeout) {
		if left := c.jobTimeLeft(b); left > 0 && c.isListening(ctx, b.Target) {
			redirect, isExcused, err = c.awaitJob(ctx, b, left)
		}
	}
	if err == nil {
		b.busy = busyPeriod{}
	}
	return redirect, isExcused, err
}

// jobTimeLeft returns how much longer a backend may be too busy for its checks.
func (c *Checker) jobTimeLeft(b *backend) time.Duration {
	jobTime, served := c.busy(b.ID)
	if jobTime == 0 {
		return 0
	}
	if b.busy.since.IsZero() || served != b.busy.served {
		b.busy = busyPeriod{time.Now(), served}
	}
	return jobTime - time.Since(b.busy.since)
}

// awaitJob makes a check with a longer timeout. It gives up early if the backend is no longer busy.
// Only that and a timeout are excused: the next check decides then.
func (c *Checker) awaitJob(ctx context.Context, b *backend, timeout time.Duration) (redirect string, isExcused bool, err error) {
	c.addRunning(b, -1) // busy backends must not delay the checks of others
	defer c.addRunning(b, 1)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c.checks.Go(func() {
		defer cancel()
		for loops.Sleep(ctx, max(b.Check.Interval, minInterval)) {
			if !c.isStillBusy(ctx, b) {
				return
			}
		}
	})
	patient := b.Target
	patient.Check.Timeout = timeout
	redirect, err = c.check(ctx, patient)
	hasGivenUp := err != nil && ctx.Err() != nil
	return redirect, hasGivenUp || errors.Is(err, ErrTimeout), err
}

func (c *Checker) addRunning(b *backend, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	b.lane.running += n
	loops.Wake(c.wakeup)
}

func (c *Checker) isStillBusy(ctx context.Context, b *backend) bool {
	c.mu.Lock()
	isAssigned := !b.unassigned
	c.mu.Unlock()
	jobTime, _ := c.busy(b.ID)
	return isAssigned && jobTime > 0 && c.isListening(ctx, b.Target)
}

// isListening reports whether the backend's machine accepts a connection. It makes no TLS handshake, which would need
// the worker. A Unix socket cannot vanish without an error for the check.
func (c *Checker) isListening(ctx context.Context, t Target) bool {
	plain := Target{Addr: t.Addr, Proxy: t.Proxy, Check: mesh.Check{Kind: mesh.CheckTCP, Timeout: t.Check.Timeout}}
	return t.Transport.IsSocket() || c.Check(ctx, plain) == nil
}
