//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
)

// In the measure outliers, one of a site's two backends accepts connections, and fails requests. In some situations
// both are healthy, and a proxy may only take one for broken.

// scope is the set of requests that fail at the first backend.
type scope int

const (
	noRequests scope = iota
	allRequests
	allButRoot // health checks ask for /
	onlyWrites
	oneRoute
)

// situation is a row of the measure.
type situation struct {
	Name, Title string

	Fails scope
	Hangs bool // otherwise a failure is the status 500

	IsQuiet      bool
	IsLoaded     bool // each backend has appWorkers, and the visitors keep them busy
	HasManyPaths bool

	// Further clients, after the calm.
	HasCrawler, HasRush, HasExports bool
}

var situations = []situation{
	{Name: "busy.500", Title: "a backend answers 500", Fails: allRequests},
	{Name: "quiet.500", Title: "  at a quiet site", Fails: allRequests, IsQuiet: true},
	{Name: "busy.hang", Title: "a backend hangs", Fails: allRequests, Hangs: true},
	{Name: "quiet.hang", Title: "  at a quiet site", Fails: allRequests, Hangs: true, IsQuiet: true},
	{Name: "pages.500", Title: "it answers 500, but / works", Fails: allButRoot},
	{Name: "pages.hang", Title: "it hangs, but / works", Fails: allButRoot, Hangs: true},
	{Name: "paths", Title: "  with 300 paths", Fails: allButRoot, Hangs: true, HasManyPaths: true},
	{Name: "writes", Title: "only its writes fail", Fails: onlyWrites},
	{Name: "route", Title: "one route fails there, both 70 % busy", Fails: oneRoute, IsLoaded: true},
	{Name: "crawler", Title: "no fault, a crawler's broken URL", HasCrawler: true},
	{Name: "rush", Title: "no fault, 20 s of overload", IsLoaded: true, HasRush: true},
	{Name: "export", Title: "no fault, exports of 7 s", HasExports: true},
}

// figure returns the figure of a situation: a number for the quiet site, and otherwise a share.
func (s situation) figure() figures.Figure {
	f := figures.Figure{Key: "outliers." + s.Name, Title: s.Title + ": failed", Unit: "%", Digits: 1}
	if s.IsQuiet {
		f.Unit = "visits"
	}
	return f
}

const repeatedKey = "outliers.repeated"

func outliersMeasure() measure {
	m := measure{name: "outliers", layer: layerQueue, measureAll: measureOutliers, length: outliersTime}
	for _, s := range situations {
		m.figures = append(m.figures, s.figure())
	}
	m.figures = append(m.figures, figures.Figure{Key: repeatedKey, Title: "sent twice, in all of these", Unit: "requests"})
	return m
}

func (cfg config) situations() []situation {
	return slices.DeleteFunc(slices.Clone(situations), func(s situation) bool { return !cfg.hasRow(s.Name) })
}

func outliersTime(cfg config, targets int) time.Duration {
	trials := len(cfg.situations()) * cfg.seeds * targets
	return time.Duration((trials+cfg.parallel-1)/cfg.parallel) * faultJobTime(cfg.window)
}

// measureOutliers returns the means over the seeds.
func measureOutliers(ctx context.Context, r *rig, ins []*instance) (map[string]outcome, error) {
	var trials []*faultTrial
	for seed := range r.cfg.seeds {
		for _, s := range r.cfg.situations() {
			job := faultJob{situation: s, Seed: uint64(1 + seed), Window: r.cfg.window}
			for _, in := range ins {
				trials = append(trials, &faultTrial{target: in.target, job: job, progress: r.progress})
			}
		}
	}
	if err := runTrials(ctx, r, trials); err != nil {
		return nil, err
	}
	outs := emptyOutcomes(ins)
	for _, t := range trials {
		outs[t.target.name] = t.addTo(outs[t.target.name], r.cfg.seeds)
	}
	return outs, nil
}

type faultTrial struct {
	processes
	job      faultJob
	result   faultResult
	progress io.Writer
}

// start starts the backends before the proxies, so that no first health check fails.
func (t *faultTrial) start(ctx context.Context, r *rig) error {
	dir, addrs, err := r.takeDirAndAddrs(2 + 2*addrsPerPOP)
	if err != nil {
		return err
	}
	t.job.Backends = addrs[:2]
	if t.helper, err = startHelper(roleFault, dir); err != nil {
		return err
	}
	if err := t.helper.Ask(ctx, trialLaunchLimit, t.job, &t.result); err != nil {
		return err
	}
	if t.result.Err != "" {
		return errors.New(t.result.Err)
	}
	commands, err := prepareFaultProxies(t.target, dir, addrs[2:], &t.job)
	if err != nil {
		return err
	}
	return t.startProxies(dir, commands)
}

func (t *faultTrial) run(ctx context.Context) error {
	err := t.helper.Ask(ctx, trialLaunchLimit+faultJobTime(t.job.Window)+askGrace, t.job, &t.result)
	if t.result.Err != "" {
		return t.errorWithOutput(t.result.Err)
	}
	if err == nil {
		fmt.Fprintf(t.progress, "%-10s %-16s seed %d: %s\n", t.job.Name, t.target.name, t.job.Seed, t.result)
	}
	return err
}

// addTo adds the result of one of the seeds to its target's outcome.
func (t *faultTrial) addTo(out outcome, seeds int) outcome {
	failed := float64(t.result.Failed)
	if !t.job.IsQuiet {
		failed *= 100 / float64(t.result.Visits)
	}
	out.figures[t.job.figure().Key] += failed / float64(seeds)
	out.figures[repeatedKey] += float64(t.result.Repeated) / float64(seeds)
	out.errors, out.firstError = out.errors+t.result.RepeatedWrites, "a POST has run twice"
	return out
}
