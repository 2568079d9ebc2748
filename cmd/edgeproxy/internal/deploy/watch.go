package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// This file is step 4: it looks for faults of the new release, and returns to the old one.

const (
	baselineTime = 10 * time.Minute // before a switch; the later requests are compared with those of this time
	recheckPause = time.Second      // between the two checks at the end of a watch
)

// watch judges a switch until that is as old as r.Watch, and at least once. fault is the reason if the switch was
// taken back, also by another run or an operator. After an error, it is unknown which release should serve.
func (r *run) watch(ctx context.Context, last api.LastSwitch) (fault, err error) {
	if r.Watch == 0 {
		return nil, nil
	}
	released := r.latest.Serving
	reason, err := r.findFault(ctx, time.Duration(last.Age)*time.Millisecond, released)
	if err != nil {
		return nil, err
	}
	for round := 1; ; round++ {
		fault, err := r.conclude(ctx, last, released, reason)
		if !errors.As(err, new(unconfirmedError)) || round == maxRounds {
			return fault, err
		}
	}
}

// conclude ends the watch of a switch to the released backends. reason is why they are bad, or "". The results are those of watch.
func (r *run) conclude(ctx context.Context, last api.LastSwitch, released []api.ReleaseBackend, reason string) (fault, err error) {
	if err := r.retry(ctx, func() error { return r.read(ctx) }); err != nil {
		return nil, err
	}
	serving := ids(r.latest.Serving)
	releasedServes, replacedServes := overlaps(serving, ids(released)), overlaps(serving, last.Replaced)
	switch {
	case replacedServes && !releasedServes:
		return errors.New(cmp.Or(reason, "another command has switched back to "+list(serving))), nil
	case replacedServes:
		return nil, fmt.Errorf("%w: %s now serves", errInterfered, list(serving))
	case reason == "":
		return nil, nil
	case last.Change != "" && (r.latest.Switch == nil || r.latest.Switch.Change != last.Change):
		return nil, fmt.Errorf("%s; the release is not taken back, because %w", reason, errInterfered)
	}
	err = r.takeBack(ctx, last.Replaced)
	isOver := last.Age >= r.Watch.Milliseconds() // at the start of this run, so a pipeline may have stopped the old version
	switch {
	case errors.Is(err, errNoWayBack) && isOver && !r.namesBackends(): // the next deploy may bring the fix
		r.progress.say(fmt.Sprintf("warning: %s; %v", reason, err))
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("%s; %w", reason, err)
	}
	return errors.New(reason), nil
}

// findFault returns why the release is bad, or "". age is that of the switch.
func (r *run) findFault(ctx context.Context, age time.Duration, released []api.ReleaseBackend) (reason string, err error) {
	switched := time.Now().Add(-age)
	before, err := r.baseline(ctx, switched) // at once, because a busy POP soon forgets these requests
	if err != nil {
		return "", err
	}
	r.warnOfBlindPOPs(before)
	for {
		isLastLook := time.Since(switched) >= r.Watch
		after, err := r.requests(ctx, func() (since, until time.Duration) { return min(time.Since(switched), r.Watch), 0 })
		if hasNewPOP := len(without(before.Silent, after.Silent)) > 0; err == nil && hasNewPOP {
			before, err = r.baseline(ctx, switched) // or the old faults of that POP would count as new
		}
		if err != nil {
			return "", err
		}
		if reason := regression(before, after, switched); reason != "" {
			return reason, nil
		}
		if isLastLook {
			r.unwatched = after.Silent
			r.progress.say(describeFailures("requests", total(before), total(after)))
			return r.failingCheck(ctx, released)
		}
		left := r.Watch - time.Since(switched)
		r.progress.update("watch", fmt.Sprintf("watching for %s more: %d of %d requests failed", left.Round(time.Second), total(after).Errors, total(after).Count))
		if !loops.Sleep(ctx, min(pollInterval, left)) {
			return "", ctx.Err()
		}
	}
}

// baseline returns the sums of the requests before a switch.
func (r *run) baseline(ctx context.Context, switched time.Time) (api.Requests, error) {
	return r.requests(ctx, func() (since, until time.Duration) { return time.Since(switched) + baselineTime, time.Since(switched) })
}

// requests returns the sums of the app's requests in a period, which is computed anew for each attempt.
func (r *run) requests(ctx context.Context, period func() (since, until time.Duration)) (sums api.Requests, err error) {
	err = r.retry(ctx, func() (err error) {
		since, until := period()
		sums, err = r.pop.ReleaseRequests(ctx, r.App, since, until)
		return err
	})
	return sums, err
}

func (r *run) warnOfBlindPOPs(sums api.Requests) {
	for _, at := range sums.POPs {
		if at.Off {
			r.progress.say(fmt.Sprintf("warning: POP %s keeps no requests (keep_requests_secs), so failures there cannot take the release back", at.POP))
		}
	}
}

// failingCheck returns why a backend fails two checks in a row, or "". That finds a crash at a site without visitors.
func (r *run) failingCheck(ctx context.Context, suspects []api.ReleaseBackend) (reason string, err error) {
	checkError := func(at api.BackendAtPOP) string { return at.CheckError }
	for isSecond := false; ; isSecond = true {
		views, err := r.check(ctx, suspects)
		if err != nil {
			return "", err
		}
		gone := len(suspects) - len(views)
		if isSecond && gone > 0 || 2*gone >= len(suspects) { // an autoscaler may remove a few
			return "new backends are gone, because their agents have removed them", nil
		}
		failing := where(views, func(v view) bool { return v.first(checkError) != "" })
		if len(failing) == 0 {
			return "", nil
		}
		if isSecond {
			return "a new backend fails its check: " + failing[0].first(checkError), nil
		}
		suspects = nil
		for _, v := range failing {
			suspects = append(suspects, v.ReleaseBackend)
		}
		if !loops.Sleep(ctx, recheckPause) {
			return "", ctx.Err()
		}
	}
}

var errNoWayBack = errors.New("the release stays, because no replaced backend passes its check")

// takeBack returns to the backends that a switch has replaced, if one of them still works.
func (r *run) takeBack(ctx context.Context, replaced []string) error {
	old := where(living(r.latest.Idle), func(b api.ReleaseBackend) bool { return !b.Disabled && slices.Contains(replaced, b.ID) })
	views, err := r.check(ctx, old)
	if err != nil {
		return fmt.Errorf("cannot take the release back: %w", err)
	}
	if !slices.ContainsFunc(views, view.works) {
		return errNoWayBack
	}
	release, err := r.pop.SwitchRelease(ctx, r.App, api.Switch{From: ids(r.latest.Serving), To: ids(old), Back: true})
	if err != nil {
		return unconfirmedError{err}
	}
	r.latest = release
	r.progress.say("the release is bad: switched back to " + list(ids(old)))
	return nil
}

// unconfirmedError is the error of a switch back. The next look at the backends shows whether it was made.
type unconfirmedError struct{ cause error }

func (e unconfirmedError) Error() string { return "cannot take the release back: " + e.cause.Error() }

// check lets all POPs check some backends now.
func (r *run) check(ctx context.Context, backends []api.ReleaseBackend) (views []view, err error) {
	err = r.retry(ctx, func() (err error) {
		views, err = r.look(ctx, backends, true)
		return err
	})
	return views, err
}
