//go:build linux

package main

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// measure runs all rounds. If a round fails, it returns the results so far with the error.
func (r *rig) measure(ctx context.Context, targets []*target) (*results, error) {
	if err := r.placeBackends(ctx, targets); err != nil {
		return nil, err
	}
	byLayer, err := r.launchAll(ctx, targets)
	if err != nil {
		return nil, err
	}
	res := newResults(r.cfg.measures, newEnvironment(r.cfg, targets))
	for round := range r.cfg.rounds {
		for _, m := range r.cfg.measures {
			measured := m.participants(byLayer[m.layer])
			if len(measured) == 0 {
				continue
			}
			if err := r.runMeasure(ctx, res, m, rotate(measured, round), round); err != nil {
				return res, fmt.Errorf("round %d: %s: %w", round+1, m.name, err)
			}
		}
	}
	return res, nil
}

// launchAll starts the targets for each layer that a measure needs.
func (r *rig) launchAll(ctx context.Context, targets []*target) (map[layer][]*instance, error) {
	byLayer := make(map[layer][]*instance)
	for _, m := range r.cfg.measures {
		if byLayer[m.layer] != nil {
			continue
		}
		twins, err := r.twinsFor(ctx, m.layer, targets)
		if err != nil {
			return nil, err
		}
		for _, t := range twins {
			in, err := r.launch(ctx, t, "main"+string(m.layer))
			if err != nil {
				return nil, err
			}
			byLayer[m.layer] = append(byLayer[m.layer], in)
		}
	}
	return byLayer, nil
}

// twinsFor returns the targets as proxies for a layer, and starts the helper that the layer needs.
func (r *rig) twinsFor(ctx context.Context, l layer, targets []*target) (twins []*target, err error) {
	if l == layerTCP {
		return slices.DeleteFunc(slices.Clone(targets), func(t *target) bool { return t.command == nil && t.name != direct }), nil
	}
	for _, t := range targets {
		if twin := t.twins[l]; twin != nil {
			twin.backends, twin.sources = t.backends[:1], t.sources
			twins = append(twins, twin)
		}
	}
	switch {
	case len(twins) == 0, l == layerQueue:
	case l == layerTLS:
		r.tlsLoad, err = startHelper(roleTLSLoad, r.dir)
	default:
		err = r.placeWebApp(ctx, twins)
	}
	return twins, err
}

// rotate returns list, beginning with element by. With another first target in each round, none always follows the same one.
func rotate[T any](list []T, by int) []T {
	by %= len(list)
	return append(append([]T(nil), list[by:]...), list[:by]...)
}

// runMeasure runs one measure on every target and adds the outcomes to res.
func (r *rig) runMeasure(ctx context.Context, res *results, m measure, ins []*instance, round int) error {
	note := func(name string, out outcome) {
		res.add(m, name, out)
		if line := progressLine(m, out); line != "" {
			fmt.Fprintf(r.progress, "round %d/%d  %-14s %-15s %s\n", round+1, r.cfg.rounds, m.name, name, line)
		}
	}
	if m.measureAll != nil {
		outs, err := m.measureAll(ctx, r, ins)
		if err != nil {
			return err
		}
		for _, name := range append([]string{direct}, instanceNames(ins)...) {
			if out, ok := outs[name]; ok {
				note(name, out)
				delete(outs, name)
			}
		}
		return nil
	}
	for _, in := range ins {
		out, err := m.measureOne(ctx, r, in)
		if err != nil {
			return fmt.Errorf("%s: %w", in.name, err)
		}
		note(in.name, out)
	}
	return nil
}

func instanceNames(ins []*instance) []string {
	var out []string
	for _, in := range ins {
		out = append(out, in.name)
	}
	return out
}

func progressLine(m measure, out outcome) string {
	var parts []string
	for _, f := range m.figures {
		if v, ok := out.figures[f.Key]; ok {
			_, short, _ := strings.Cut(f.Key, ".")
			parts = append(parts, strings.TrimSpace(fmt.Sprintf("%s %s %s", short, formatNumber(v, f.Digits), f.Unit)))
		}
	}
	if out.errors > 0 {
		parts = append(parts, fmt.Sprintf("%d errors (%s)", out.errors, out.firstError))
	}
	return strings.Join(parts, "  ")
}

// environment describes the machine and the settings of a run.
type environment struct {
	Time     string            `json:"time"` // RFC 3339
	Kernel   string            `json:"kernel"`
	CPUs     int               `json:"cpus"`
	Network  string            `json:"network"` // "own" (a namespace of its own) or "shared" with the machine
	Go       string            `json:"go"`
	Rounds   int               `json:"rounds"`
	Seconds  float64           `json:"seconds"`
	Conns    int               `json:"connections"`
	Streams  int               `json:"streams"`
	Idle     int               `json:"idle_connections"`
	Targets  []string          `json:"targets"`
	Versions map[string]string `json:"versions"`
}

func newEnvironment(cfg config, targets []*target) environment {
	env := environment{
		Time: time.Now().UTC().Format(time.RFC3339), Kernel: kernelRelease(), CPUs: runtime.NumCPU(), Network: cfg.network, Go: runtime.Version(),
		Rounds: cfg.rounds, Seconds: cfg.window.Seconds(), Conns: cfg.conns, Streams: cfg.streams, Idle: cfg.idleConns,
		Versions: make(map[string]string),
	}
	for _, t := range targets {
		env.Targets = append(env.Targets, t.name)
		env.Versions[t.name] = t.version
	}
	return env
}

func kernelRelease() string {
	var u unix.Utsname
	if unix.Uname(&u) != nil {
		return ""
	}
	return unix.ByteSliceToString(u.Release[:])
}
