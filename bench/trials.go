//go:build linux

package main

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/child"
	"golang.org/x/sync/errgroup"
)

// trialLaunchLimit is longer than launchLimit, because many proxies start at the same time.
const trialLaunchLimit = time.Minute

// trial is one situation with fresh processes of one target.
type trial interface {
	start(context.Context, *rig) error
	run(context.Context) error
	stop()
}

// runTrials runs trials side by side, since they mostly wait.
func runTrials[T trial](ctx context.Context, r *rig, trials []T) error {
	running, ctx := errgroup.WithContext(ctx)
	running.SetLimit(max(1, r.cfg.parallel))
	for _, t := range trials {
		err := t.start(ctx, r) // here, because only this goroutine is in bench's network namespace
		running.Go(func() error {
			defer t.stop()
			if err != nil {
				return err
			}
			return t.run(ctx)
		})
		if err != nil || ctx.Err() != nil {
			break
		}
	}
	return running.Wait()
}

// processes are the proxies of a trial, and the helper that is its app and its visitors.
type processes struct {
	target  *target
	proxies []*child.Process
	helper  *child.Helper
}

func (p *processes) startProxies(dir string, commands []*exec.Cmd) error {
	for _, cmd := range commands {
		proc, err := child.Start(p.target.name, cmd, filepath.Join(dir, "output.log"))
		if err != nil {
			return err
		}
		p.proxies = append(p.proxies, proc)
	}
	return nil
}

// errorWithOutput returns the helper's error with what the proxies have logged.
func (p *processes) errorWithOutput(text string) error {
	return fmt.Errorf("%s: %s\n%s", p.target.name, text, p.proxies[0].Output())
}

func (p *processes) stop() {
	if p.helper != nil {
		_ = p.helper.Stop() // first, so that no proxy waits for a request that hangs
	}
	for _, proc := range p.proxies {
		_ = proc.Stop() // its visitors have noticed if it has ended before
	}
}

// rowNames returns what -rows can name.
func rowNames() (names []string) {
	for _, rush := range rushes {
		names = append(names, rush.name)
	}
	for _, s := range situations {
		names = append(names, s.Name)
	}
	return names
}

func (cfg config) hasRow(name string) bool {
	return len(cfg.rows) == 0 || slices.Contains(cfg.rows, name)
}

// emptyOutcomes returns an outcome without values for each instance, by its name.
func emptyOutcomes(ins []*instance) map[string]outcome {
	outs := make(map[string]outcome)
	for _, in := range ins {
		outs[in.name] = outcome{figures: sample{}}
	}
	return outs
}
