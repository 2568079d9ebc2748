package deploy

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"golang.org/x/sync/errgroup"
)

// This file asks all POPs about single backends. It has steps 2 and 5.

// maxParallel is the number of backends that a run asks about at once.
const maxParallel = 16

// view is a backend as the POPs see it.
type view struct {
	api.ReleaseBackend
	pops   []api.BackendAtPOP // the living ones
	silent []string           // POPs that did not respond, also those that have failed
}

// look returns the views of the backends that still exist. If check is set, the POPs check them now.
func (r *run) look(ctx context.Context, backends []api.ReleaseBackend, check bool) ([]view, error) {
	views := make([]view, len(backends))
	var requests errgroup.Group
	requests.SetLimit(maxParallel)
	for i, b := range backends {
		requests.Go(func() error {
			seen, err := r.pop.ReleaseBackend(ctx, r.App, b.ID, check)
			if errors.Is(err, api.ErrNotFound) { // its agent has removed it
				return nil
			}
			views[i] = view{b, seen.POPs, seen.Silent}
			return err
		})
	}
	if err := requests.Wait(); err != nil {
		return nil, err
	}
	return where(views, func(v view) bool { return v.ID != "" }), nil
}

// isAtFailedPOP reports whether the only POP that can reach the backend has failed.
func (v view) isAtFailedPOP() bool {
	isListed := slices.ContainsFunc(v.pops, func(at api.BackendAtPOP) bool { return at.POP == v.POP })
	return !isListed && slices.Contains(v.silent, v.POP)
}

// first returns a text that why has for one of the POPs, or "". A failed check comes first, because it has the cause.
func (v view) first(why func(api.BackendAtPOP) string) string {
	failedChecks := where(v.pops, func(at api.BackendAtPOP) bool { return at.CheckError != "" })
	for _, at := range slices.Concat(failedChecks, v.pops) {
		if text := why(at); text != "" {
			return fmt.Sprintf("%s at POP %s: %s", v.ID, at.POP, text)
		}
	}
	return ""
}

// awaitUp is step 2. It does not wait for the backends of a failed POP, so that the other machines can get a fix.
func (r *run) awaitUp(ctx context.Context, chosen []api.ReleaseBackend) error {
	return r.poll(ctx, "the new backends to pass their checks", func() (string, error) {
		views, err := r.look(ctx, chosen, true)
		if err != nil {
			return "", err
		}
		if len(views) < len(chosen) {
			return "", errOvertaken
		}
		reachable := where(views, func(v view) bool { return !v.isAtFailedPOP() })
		if len(reachable) == 0 {
			return fmt.Sprintf("%s: its POP %s has failed", views[0].ID, views[0].POP), nil
		}
		for _, v := range reachable {
			if text := v.first(api.BackendAtPOP.WhyNotUp); text != "" {
				return text, nil
			}
		}
		return "", nil
	})
}

// works reports whether a backend could take clients. One that sleeps starts for them.
func (v view) works() bool {
	whyNot := func(at api.BackendAtPOP) string {
		if slices.Contains([]string{api.StateSilent, mesh.Asleep, mesh.Starting}, at.State) {
			return at.CheckError
		}
		return at.WhyNotUp()
	}
	return !v.isAtFailedPOP() && v.first(whyNot) == ""
}

// warnIfNoneWorks warns if only the idle backends may work. That is no failure, because the next deploy may bring the fix.
func (r *run) warnIfNoneWorks(ctx context.Context) {
	views, err := r.look(ctx, living(r.latest.Serving), false)
	if err == nil && len(views) > 0 && !slices.ContainsFunc(views, view.works) {
		r.progress.say(fmt.Sprintf("warning: no serving backend works (%s); deploy a version that does, before you stop an idle one",
			views[0].first(api.BackendAtPOP.WhyNotUp)))
	}
}

// awaitDrain is step 5. It returns nil when no POP has a client at a drained backend, and none can send one there.
func (r *run) awaitDrain(ctx context.Context) error {
	drained := where(r.latest.Idle, func(b api.ReleaseBackend) bool { return !b.Disabled })
	err := r.poll(ctx, "the drained backends to lose their clients", func() (string, error) {
		views, err := r.look(ctx, drained, false)
		if err != nil {
			return "", err
		}
		if err := r.read(ctx); err != nil {
			return "", err
		}
		if again := where(r.latest.Serving, func(b api.ReleaseBackend) bool { return slices.Contains(ids(drained), b.ID) }); len(again) > 0 {
			return "", fmt.Errorf("%w: %s now serves", errInterfered, list(ids(again)))
		}
		return r.whyNotDrained(views), nil
	})
	if err == nil && len(living(r.latest.Serving)) == 0 {
		return fmt.Errorf("no backend of the app %s serves; name the ones that should", r.App)
	}
	return err
}

// errInterfered means that the backends have changed after the switch.
var errInterfered = errors.New("another change came after the switch")

// whyNotDrained returns why a backend may still have clients, or "".
func (r *run) whyNotDrained(views []view) string {
	for _, v := range views {
		if len(v.silent) > 0 {
			return fmt.Sprintf(`POP %s does not respond, and may still send clients to %s; if it is gone for good, run "edgeproxy pop forget %s"`,
				list(v.silent), v.ID, v.silent[0])
		}
		text := v.first(api.BackendAtPOP.WhyNotDrained)
		switch {
		case slices.ContainsFunc(v.pops, func(at api.BackendAtPOP) bool { return at.WhyNotUp() == "" }):
			text += `; that POP has not stored the switch, and "edgeproxy status" may show why`
		case slices.ContainsFunc(v.pops, func(at api.BackendAtPOP) bool { return at.Connections > 0 }):
			text += fmt.Sprintf(`; WebSockets and streams stay open unless an admin runs "edgeproxy service set %s --end-connections drained"`, r.App)
		}
		if text != "" {
			return text
		}
	}
	return ""
}

// othersServe reports whether all POPs are known to have a serving backend that the flags do not name. If named ones serve
// too, as those of agents do, that backend must also be up, because they may be the only ones that work.
func (r *run) othersServe(ctx context.Context) bool {
	if r.read(ctx) != nil {
		return false
	}
	serving := living(r.latest.Serving)
	others := where(serving, func(b api.ReleaseBackend) bool { return !r.names(b) })
	views, err := r.look(ctx, others, false)
	whyNot := func(at api.BackendAtPOP) string {
		isSleeping := at.State == mesh.Asleep || at.State == mesh.Starting
		if at.State == api.StateDraining || len(others) < len(serving) && !isSleeping {
			return at.WhyNotUp()
		}
		return ""
	}
	return err == nil && slices.ContainsFunc(views, func(v view) bool { return len(v.silent) == 0 && v.first(whyNot) == "" })
}
