// Package deploy lets other backends of an app serve at all POPs, and takes that switch back if their requests fail.
//
//	result := deploy.Run(ctx, client, deploy.Config{App: "web", Port: 3001, Wait: time.Minute, Watch: 30 * time.Second}, printLine)
//
// A run has five steps:
//
//  1. Choose the new backends (choose.go).
//  2. Wait until they are up at every POP (backends.go).
//  3. Switch to them, in one change that drains the old ones.
//  4. Watch the app's requests (watch.go), and switch back if the release is bad (regression.go).
//  5. Wait until the drained backends have no clients.
//
// The app serves between any two steps, and a run keeps no state. So it can be killed at any moment. The next run
// finds the last switch in the history of any POP, and goes on with step 4.
package deploy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/human"
)

// maxRounds is how often a run chooses backends, if other changes keep coming before its switch.
const maxRounds = 3

// Config describes one run. Without Port and Patterns, the run only finishes the last one.
type Config struct {
	App      string
	Port     uint16        // of the new backends, on the machines of those that serve
	Patterns []string      // IDs of the new backends, in which * stands for any text
	Wait     time.Duration // limit of each step that waits
	Watch    time.Duration // for which failing requests take a switch back; 0: they never do
}

// Outcome tells a pipeline which backends it may stop.
type Outcome string

const (
	Released    Outcome = "released"            // the old ones
	Unchanged   Outcome = "unchanged"           // the idle ones; the run has named no backend, and found no switch to finish
	NotSwitched Outcome = api.DeployNotSwitched // the new ones
	TakenBack   Outcome = api.DeployTakenBack   // the new ones
	Unfinished  Outcome = "unfinished"          // neither
)

// Result is the result of a run.
type Result struct {
	App     string  `json:"app"`
	Outcome Outcome `json:"result"`
	Reason  string  `json:"reason,omitempty"` // unless the outcome is Released or Unchanged
	Change  string  `json:"change,omitempty"` // the ID of the switch in the history

	// These are empty if the POP has never responded.
	Serving []api.ReleaseBackend `json:"serving"`
	Idle    []api.ReleaseBackend `json:"idle"`
}

type run struct {
	Config
	pop      *api.Client
	progress progress

	latest      api.Release // as last read from the POP
	change      string      // the switch that this run finishes
	finished    string      // the switch of another run that this one has watched
	added       []string    // the copies that this run has added
	isSwitching bool        // a switch was sent, and the POP has reported no conflict
	unwatched   []string    // the POPs that did not respond at the end of the watch
}

// Run carries out a deploy. It calls printLine with its progress.
func Run(ctx context.Context, pop *api.Client, cfg Config, printLine func(string)) Result {
	r := &run{Config: cfg, pop: pop, progress: progress{print: printLine}}
	outcome, reason := r.deploy(ctx)
	if outcome == NotSwitched || outcome == TakenBack {
		if err := r.removeCopies(ctx); err != nil {
			outcome, reason = Unfinished, errors.Join(reason, err)
		}
	}
	result := Result{App: cfg.App, Outcome: outcome, Change: r.change,
		Serving: append([]api.ReleaseBackend{}, r.latest.Serving...), Idle: append([]api.ReleaseBackend{}, r.latest.Idle...)}
	if reason != nil {
		result.Reason = reason.Error()
	}
	return result
}

// deploy runs the five steps. The error is the reason for an outcome other than Released and Unchanged.
func (r *run) deploy(ctx context.Context) (Outcome, error) {
	last, err := r.switchToNew(ctx)
	if err != nil {
		if !r.isSwitching && r.othersServe(ctx) { // a killed run may have switched
			return NotSwitched, err
		}
		return Unfinished, err
	}
	var fault error // of a release that was taken back
	if last != nil {
		r.change = last.Change
		if !r.isSwitching && r.Watch > 0 {
			age := (time.Duration(last.Age) * time.Millisecond).Round(time.Second)
			r.progress.say(fmt.Sprintf("looking at the deploy of %s ago (change %s), in case it was interrupted", age, last.Change))
		}
		if fault, err = r.watch(ctx, *last); err != nil {
			return Unfinished, err
		}
	}
	if err := r.awaitDrain(ctx); err != nil {
		return Unfinished, errors.Join(fault, err)
	}
	switch {
	case fault != nil:
		return TakenBack, fault
	case last == nil && !r.namesBackends():
		r.warnIfNoneWorks(ctx)
		return Unchanged, nil
	}
	if err := r.checkReleased(); err != nil {
		return Unfinished, err
	}
	return Released, nil
}

// checkReleased returns an error if the release was not judged everywhere, or other backends serve beside it. If only
// others serve, a later deploy has replaced this one, and the old version is drained all the same.
func (r *run) checkReleased() error {
	if len(r.unwatched) > 0 {
		return fmt.Errorf("POP %s did not respond at the end of the watch, so its requests were not judged", list(r.unwatched))
	}
	serving := living(r.latest.Serving)
	if others := without(ids(serving), ids(where(serving, r.names))); len(others) > 0 && len(others) < len(serving) {
		return fmt.Errorf("%w: %s now serves too", errInterfered, list(others))
	}
	return nil
}

// switchToNew runs steps 1 to 3. It returns the switch to the new backends, which an earlier run may have made. It
// returns nil if they have served for long, or without a switch.
func (r *run) switchToNew(ctx context.Context) (*api.LastSwitch, error) {
	if err := r.read(ctx); err != nil {
		return nil, ExplainNotFound(err)
	}
	if !r.namesBackends() {
		return r.latest.Switch, nil
	}
	if err := r.refusal(); err != nil {
		return nil, err
	}
	if r.hasLostRelease() {
		return r.latest.Switch, nil
	}
	for round := 1; ; round++ {
		last, err := r.chooseAndSwitch(ctx)
		if !errors.Is(err, errOvertaken) || round == maxRounds {
			return last, err
		}
		if err := r.read(ctx); err != nil {
			return nil, err
		}
	}
}

// ExplainNotFound adds the two causes of api.ErrNotFound to the error of api.Client.AppRelease.
func ExplainNotFound(err error) error {
	if errors.Is(err, api.ErrNotFound) {
		return fmt.Errorf("%w\ncheck the name of the app, and that the POP runs version 3.0 or later", err)
	}
	return err
}

// hasLostRelease reports whether the agents have removed all backends of the last switch, and the flags name none that
// could take their place. Only the watch can help then, because it returns to the replaced ones.
func (r *run) hasLostRelease() bool {
	isAbandoned := r.latest.Switch != nil && len(living(r.latest.Serving)) == 0
	return isAbandoned && r.Watch > 0 && !slices.ContainsFunc(living(r.latest.Idle), r.names)
}

// errOvertaken means that the backends have changed since the run has chosen among them.
var errOvertaken = errors.New("another change came before the switch")

func (r *run) chooseAndSwitch(ctx context.Context) (*api.LastSwitch, error) {
	chosen, err := r.choose(ctx)
	if err != nil {
		return nil, err
	}
	serving, last := ids(r.latest.Serving), r.latest.Switch
	isSwitched := isSameSet(ids(chosen), ids(living(r.latest.Serving)))
	if isSwitched && last != nil {
		return last, nil
	}
	if r.mustFinish(last, chosen) {
		r.finishOther(ctx, *last)
		return nil, errOvertaken
	}
	if err := r.awaitUp(ctx, chosen); err != nil || isSwitched {
		return nil, err
	}
	return r.switchTo(ctx, serving, ids(chosen))
}

// refusal returns an error if the app cannot be deployed like this.
func (r *run) refusal() error {
	if r.latest.Refusal != "" {
		return errors.New(r.latest.Refusal)
	}
	if older := r.latest.OlderPOPs; len(older) > 0 && r.Watch > 0 {
		return fmt.Errorf("POP %s runs an older version, and cannot count the requests of a release: "+
			"upgrade it, or deploy with --watch 0", list(older))
	}
	return nil
}

// mustFinish reports whether the switch of another run is still to be watched. Otherwise a release that was never
// judged would become the way back. A return to the backends that it has replaced does not wait. Neither does a run
// whose backends serve already, as those of agents do, because their failures would count against the other release.
func (r *run) mustFinish(last *api.LastSwitch, chosen []api.ReleaseBackend) bool {
	if last == nil || last.Change == r.finished || last.Age >= r.Watch.Milliseconds() {
		return false
	}
	isReturn := isSameSet(ids(chosen), last.Replaced)
	return !isReturn && !overlaps(ids(chosen), ids(r.latest.Serving))
}

// finishOther watches the switch of another run to its end. This run goes on whatever the result is.
func (r *run) finishOther(ctx context.Context, last api.LastSwitch) {
	r.finished = last.Change
	r.progress.say("another deploy has just switched, so this one waits for its result")
	fault, err := r.watch(ctx, last)
	if problem := errors.Join(fault, err); problem != nil {
		r.progress.say("the other deploy: " + problem.Error())
	}
}

// switchTo is step 3.
func (r *run) switchTo(ctx context.Context, from, to []string) (*api.LastSwitch, error) {
	release, err := r.pop.SwitchRelease(ctx, r.App, api.Switch{From: from, To: to})
	if errors.Is(err, api.ErrExists) || errors.Is(err, api.ErrNotFound) {
		return nil, fmt.Errorf("%w: %w", errOvertaken, err)
	}
	r.isSwitching = true
	if err != nil {
		return nil, fmt.Errorf("the POP has not confirmed the switch: %w", err)
	}
	r.latest = release
	r.progress.say("switched to " + list(to))
	last := &api.LastSwitch{Replaced: without(from, to)}
	if release.Switch != nil {
		last.Change = release.Switch.Change
	}
	return last, nil
}

// read updates r.latest.
func (r *run) read(ctx context.Context) error {
	release, err := r.pop.AppRelease(ctx, r.App)
	if err == nil {
		r.latest = release
	}
	return err
}

// removeCopies removes what a failed run has added. Otherwise a token with the role deploy could later choose a mistyped
// port. It returns an error only if another run has switched to them.
func (r *run) removeCopies(ctx context.Context) error {
	if len(r.added) == 0 {
		return nil
	}
	switch err := r.pop.RemoveCopies(ctx, r.App, r.added); {
	case errors.Is(err, api.ErrExists):
		return fmt.Errorf("another deploy has switched to %s: %w", list(r.added), err)
	case err != nil:
		r.progress.say(fmt.Sprintf("warning: cannot remove %s again: %v", list(r.added), err))
	default:
		r.latest.Idle = where(r.latest.Idle, func(b api.ReleaseBackend) bool { return !slices.Contains(r.added, b.ID) })
		r.progress.say("removed " + list(r.added) + " again")
	}
	return nil
}

func list(names []string) string { return human.List(names, 10) }

func ids(backends []api.ReleaseBackend) (all []string) {
	for _, b := range backends {
		all = append(all, b.ID)
	}
	return all
}

// without returns the names that are not among others.
func without(names, others []string) []string {
	return where(names, func(name string) bool { return !slices.Contains(others, name) })
}

func isSameSet(a, b []string) bool { return len(without(a, b))+len(without(b, a)) == 0 }

func overlaps(a, b []string) bool { return len(without(a, b)) < len(a) }

// where returns a new slice with the items that meet a condition.
func where[T any](items []T, condition func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(items), func(item T) bool { return !condition(item) })
}
