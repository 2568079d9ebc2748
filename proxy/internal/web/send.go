package web

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/internal/search"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// maxBoundRequests is the number of requests of one connection, at a time, that follow the client's affinity.
// Further ones are spread, as those of a gRPC client or a CDN must be, unless they are a browser's.
const maxBoundRequests = 32

// send tries backends until one answers. Every request is tried again if it has not reached its backend.
// If it may have, only one that is safe to repeat is, and only once.
func (x *exchange) send(out *http.Request) (*http.Response, error) {
	defer x.search.End(x.server.cfg.Finder)
	now := time.Now()
	x.goal.Deadline = now.Add(x.backendWait(now))
	mayRepeat := isSafe(out)
	var lastErr error = errNoBackend
	for x.reserveBackend() {
		res, err := x.try(out)
		if err == nil {
			x.choice.Slot.Served()
			if !x.goal.Unbound {
				x.server.cfg.Router.Bind(x.goal.Query, x.choice, x.pickedAt)
			}
			return res, nil
		}
		x.search.Failed(x.choice)
		x.giveUp(describe(cmp.Or(x.cause(), err)))
		_, unsent := errors.AsType[dialError](err)
		broke := errBroke
		if !unsent && x.ctx.Err() == nil {
			broke = x.blame(err)
		}
		x.releaseBackend()
		switch {
		case x.ctx.Err() != nil:
			return nil, err
		case x.body.broken.Load():
			return nil, errMalformed.because(err)
		case errors.Is(err, errBodyGone):
			return nil, errReplay.because(err)
		case unsent && !x.body.dropped.Load():
			if errors.Is(lastErr, errNoBackend) {
				lastErr = errNoBackend.because(err)
			}
		case mayRepeat:
			mayRepeat, lastErr = false, broke.because(err)
		default:
			return nil, broke.because(err)
		}
	}
	return nil, lastErr
}

// isSafe reports whether a request may arrive twice.
func isSafe(r *http.Request) bool {
	return r.ContentLength == 0 && (r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == http.MethodOptions)
}

// try sends the request to the reserved backend.
func (x *exchange) try(out *http.Request) (*http.Response, error) {
	if x.search.Retrying() {
		x.site.counters.retries.Add(1)
	}
	return transportOf(x.choice.Backend).send(x, out)
}

// reserveBackend follows the steps of the search until it has reserved a place. It returns false if there is none.
func (x *exchange) reserveBackend() bool {
	cfg := &x.server.cfg
	for !x.site.closed {
		now := time.Now()
		switch step := x.search.Next(cfg.Finder, &x.goal, now, rand.Uint64()); {
		case step.Action == search.Connect:
			x.choice, x.pickedAt = step.Choice, now
			x.client.setBackend(x)
			return true
		case step.Action == search.GiveUp || !x.waitForPlace(step, now):
			return false
		}
	}
	return false
}

// waitForPlace is Wait for a request.
func (x *exchange) waitForPlace(step search.Step, now time.Time) bool {
	goesOn := Wait(x.ctx, step, x.server.cfg.Rights, x.site.kept.released)
	x.trace.place += time.Since(now)
	return goesOn
}

// Wait does the waiting of a step, or part of it. It returns false if ctx has ended. Without strict limits rights is
// nil: a client that lacks a place then picks again after a moment, which renews its claim. released may be nil.
func Wait(ctx context.Context, step search.Step, rights Rights, released <-chan struct{}) bool {
	pause := time.Until(step.Until)
	if step.Action == search.WaitForPlace && rights != nil {
		limited, cancel := context.WithDeadline(ctx, step.Until)
		defer cancel()
		_ = rights.Wait(limited, step.Choice.Lacks, step.Choice.Urgent) // the next pick shows the result
		return ctx.Err() == nil
	} else if step.Action == search.WaitForPlace {
		pause = min(pause, route.UrgentEvery)
	}
	select {
	case <-ctx.Done():
	case <-released:
	case <-time.After(pause):
	}
	return ctx.Err() == nil
}

// releaseBackend gives the reserved place back, if there is one.
func (x *exchange) releaseBackend() {
	if x.choice.Slot == nil {
		return
	}
	x.choice.Slot.Release(time.Since(x.pickedAt))
	x.choice = route.Choice{}
	select {
	case x.site.kept.released <- struct{}{}:
	default:
	}
}
