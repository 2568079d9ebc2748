package web

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

const (
	// maxBoundRequests is the number of requests of one connection, at a time, that follow the client's affinity.
	// A page seldom needs more. Further ones are spread, as those of a gRPC client or a CDN must be.
	maxBoundRequests = 32

	pollInterval = 50 * time.Millisecond // between two picks of a request that waits for a backend
)

// search is the state of a request's search for a backend.
type search struct {
	query    route.Query
	only     route.Only    // set by a replay
	unbound  bool          // affinity is neither followed nor changed
	tried    []*route.Slot // backends that have failed
	attempts int
	choice   route.Choice // the reserved backend, if its Slot is not nil
	pickedAt time.Time
}

// send tries backends until one answers. Every request is tried again if it has not reached its backend.
// If it may have, only one that is safe to repeat is, and only once.
func (x *exchange) send(out *http.Request) (*http.Response, error) {
	s := &x.search
	mayRepeat := isSafe(out)
	var lastErr error = errNoBackend
	for began := time.Now(); x.reserveBackend(began); {
		res, err := x.try(out)
		if err == nil {
			s.choice.Slot.Served()
			if !s.unbound {
				x.server.cfg.Router.Bind(s.query, s.choice, s.pickedAt)
			}
			return res, nil
		}
		s.tried = append(s.tried, s.choice.Slot)
		_, unsent := errors.AsType[dialError](err)
		if !unsent && x.ctx.Err() == nil {
			s.choice.Slot.CountUnanswered()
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
			if !errors.Is(lastErr, errBroke) {
				lastErr = errNoBackend.because(err)
			}
		case mayRepeat:
			mayRepeat, lastErr = false, errBroke.because(err)
		default:
			return nil, errBroke.because(err)
		}
	}
	return nil, lastErr
}

// isSafe reports whether a request may arrive twice.
func isSafe(r *http.Request) bool {
	return r.ContentLength == 0 && (r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == http.MethodOptions)
}

// try sends the request to the reserved backend.
func (x *exchange) try(out *http.Request) (res *http.Response, err error) {
	if x.search.attempts++; len(x.search.tried) > 0 {
		x.site.counters.retries.Add(1)
	}
	if out.ContentLength != 0 {
		out = new(*out) // an earlier attempt may still read it
		if out.Body, err = x.body.open(); err != nil {
			return nil, err
		}
		out.GetBody = x.body.open // for a stream that an h2c backend refuses
	}
	// A PROXY header names one client, and HTTP/2 has no upgrades.
	to := destination{x.search.choice, x.route.Client}
	if x.site.h2c != nil && to.choice.Backend.ProxyOut == mesh.ProxyOff && out.Header["Upgrade"] == nil {
		return x.sendH2C(to, out)
	}
	return x.sendHTTP1(to, out)
}

// reserveBackend reserves a place at the next backend. If all are full or one is being restarted, it waits until
// Settings.BackendWait after began. It returns false if there is no backend.
func (x *exchange) reserveBackend(began time.Time) bool {
	s, router := &x.search, x.server.cfg.Router
	if len(s.tried) < x.settings.Attempts && x.pick() {
		return true
	}
	defer x.server.waiting.Add(-1)
	if x.server.waiting.Add(1) > maxWaiting {
		return false
	}
	for now := time.Now(); now.Sub(began) < x.settings.BackendWait && router.WorthWaiting(s.query, s.only, now); {
		select {
		case <-x.ctx.Done():
			return false
		case <-x.site.released:
		case <-time.After(pollInterval): // other POPs free places too
		}
		if now = time.Now(); len(s.tried) > 0 && !router.MayRetry(s.query, now) {
			continue
		}
		if s.tried = nil; x.pick() {
			return true
		}
	}
	return false
}

// pick reserves a place at the best backend that has room, and reports whether there is one.
func (x *exchange) pick() bool {
	s, rights := &x.search, x.server.cfg.Rights
	s.query.Waits = true
	x.pickOnce()
	for began := s.pickedAt; s.choice.Lacks != ""; x.pickOnce() {
		s.query.Waits = WaitForPlace(x.ctx, rights, s.choice, began, x.site.released)
	}
	if s.choice.Backend == nil {
		return false
	}
	x.client.setBackend(x, s.choice)
	return true
}

// WaitForPlace waits until the place that the choice lacks may be there. It returns false if ctx ends
// first, or the choice's MaxWait has passed since began. Without strict limits rights is nil: the client
// then picks again after a moment, which renews its claim, or when released receives.
func WaitForPlace(ctx context.Context, rights Rights, choice route.Choice, began time.Time, released <-chan struct{}) bool {
	ctx, cancel := context.WithDeadline(ctx, began.Add(choice.MaxWait()))
	defer cancel()
	if rights != nil {
		return rights.Wait(ctx, choice.Lacks, choice.Urgent) == nil
	}
	select {
	case <-ctx.Done():
	case <-released:
	case <-time.After(route.UrgentEvery):
	}
	return ctx.Err() == nil
}

func (x *exchange) pickOnce() {
	s, router := &x.search, x.server.cfg.Router
	if s.pickedAt = time.Now(); s.unbound {
		s.choice = router.PickUnbound(s.query, s.only, s.tried, s.pickedAt, rand.Uint64())
	} else {
		s.choice = router.Pick(s.query, s.tried, s.pickedAt, rand.Uint64())
	}
}

// releaseBackend gives the reserved place back, if there is one.
func (x *exchange) releaseBackend() {
	s := &x.search
	if s.choice.Slot == nil {
		return
	}
	s.choice.Slot.Release(time.Since(s.pickedAt))
	s.choice = route.Choice{}
	select {
	case x.site.released <- struct{}{}:
	default:
	}
}
