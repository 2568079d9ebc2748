//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
)

// subject is something of which a POP can have many, with the steps that are timed then.
type subject struct {
	settings []string
	prepare  func(context.Context, *round) error // before the POPs start; may be nil
	fill     step                                // gives a POP the things
	steps    []step
}

// step is something that an operator or a program does. i counts the repetitions, from 1.
type step struct {
	name     string
	run      func(ctx context.Context, t *target, i int) error
	prepare  func(ctx context.Context, t *target, i int) error // before each repetition, untimed; may be nil
	forPeers bool
}

const (
	repetitions = 3
	restWindow  = 4 * time.Second
)

func (s subject) measure(ctx context.Context, r *round) error {
	if s.prepare != nil {
		if err := s.prepare(ctx, r); err != nil {
			return err
		}
	}
	if err := r.startPOPs(ctx, s.settings...); err != nil {
		return err
	}
	if err := r.time(ctx, s.fill, 1); err != nil {
		return err
	}
	r.measureRest(ctx)
	for _, step := range s.steps {
		if !r.wants(step.name) {
			continue
		}
		if err := r.time(ctx, step, repetitions); err != nil {
			return err
		}
	}
	return nil
}

// time records the median CPU time of a step, for the proxy and its command together. The targets take turns.
func (r *round) time(ctx context.Context, s step, times int) error {
	spent := map[*target][]float64{}
	for i := 1; i <= times; i++ {
		for _, t := range r.targets {
			if s.run == nil || !s.isFor(t) {
				continue
			}
			cpu, err := s.time(ctx, t, i)
			if err != nil {
				return fmt.Errorf("%s, %s: %w", s.name, t.name, err)
			}
			spent[t] = append(spent[t], milliseconds(cpu))
		}
	}
	for t, values := range spent {
		r.record(s.name, "ms", t, figures.Median(values))
	}
	return nil
}

func (s step) isFor(t *target) bool { return t.isPOP() || s.forPeers }

func (s step) time(ctx context.Context, t *target, i int) (time.Duration, error) {
	if s.prepare != nil {
		if err := s.prepare(ctx, t, i); err != nil {
			return 0, err
		}
	}
	t.settle(ctx)
	began := t.cpu()
	err := s.run(ctx, t, i)
	t.settle(ctx)
	return t.cpu() - began, err
}

func (r *round) measureRest(ctx context.Context) {
	const idle, memory = "idle", "own memory"
	if !r.wants(idle) && !r.wants(memory) {
		return
	}
	hosts.Sleep(ctx, restWindow) // a POP reads new files again, and writes its rows back
	began := map[*target]time.Duration{}
	for _, t := range r.targets {
		began[t] = t.cpu()
	}
	hosts.Sleep(ctx, restWindow)
	for _, t := range r.targets {
		r.record(idle, "ms/s", t, milliseconds(t.cpu()-began[t])/restWindow.Seconds())
		r.record(memory, "MB", t, t.memory()/1024)
	}
}

// numbered replaces each # with the number of a repetition.
func numbered(text string, i int) string { return strings.ReplaceAll(text, "#", strconv.Itoa(i)) }

// command returns the step of a command. The name of its row is the start of the line.
func command(name, args string) step {
	return step{name: name, run: func(ctx context.Context, t *target, i int) error {
		_, err := t.command(ctx, numbered(name+" "+args, i))
		return err
	}}
}

// after returns the step with an untimed command before it.
func (s step) after(line string) step {
	s.prepare = command(line, "").run
	return s
}

// get returns the step of a request to the API.
func get(path string) step {
	return step{name: "GET " + path, run: func(ctx context.Context, t *target, _ int) error {
		_, err := t.get(ctx, path)
		return err
	}}
}

// applyAll returns the step that applies the rows of a subject for the first time.
func applyAll(rows func(n int, ip string) object) step {
	return step{name: "first apply", run: func(ctx context.Context, t *target, _ int) error { return t.apply(ctx, rows(t.round.size, t.ip)) }}
}

// post returns the step that adds one more thing by the API. body returns the thing with a number.
func post(path string, body func(i int) string) step {
	return step{name: "POST " + path, run: func(ctx context.Context, t *target, i int) error {
		_, err := t.request(ctx, http.MethodPost, path, body(t.round.size+i))
		return err
	}}
}

// forAll returns the step that runs a post for each thing of the subject. It has no row. It counts down from 0, so that the
// things get other numbers than those of later repetitions.
func (s step) forAll() step {
	return step{run: func(ctx context.Context, t *target, _ int) (err error) {
		for i := 0; i < t.round.size && err == nil; i++ {
			err = s.run(ctx, t, -i)
		}
		return err
	}}
}

var (
	explainByAPI = step{name: "GET /api/v1/explain", run: get("/api/v1/explain?client=203.0.113.9&url=https://site2.test" + sitePort + "/api/x").run}
	scrape       = step{name: "a scrape", run: get("/metrics").run, forPeers: true}
	watch        = step{name: "watch", run: func(ctx context.Context, t *target, _ int) error { return t.watch(ctx) }}

	webPage = step{name: "the web page's data", run: func(ctx context.Context, t *target, _ int) (err error) {
		for _, path := range strings.Fields("status pops load hour services traffic history?limit=20") {
			_, getErr := t.get(ctx, "/api/v1/"+path)
			err = errors.Join(err, getErr)
		}
		return err
	}}
)

// undo returns the step that undoes a command.
func undo(line string) step {
	changes, change := map[*target]string{}, regexp.MustCompile(`pop:\d+`)
	return step{name: "undo", prepare: func(ctx context.Context, t *target, i int) error {
		_, err := t.command(ctx, numbered(line, i))
		history, historyErr := t.command(ctx, "history --limit 1")
		changes[t] = string(change.Find(history))
		return errors.Join(err, historyErr)
	}, run: func(ctx context.Context, t *target, _ int) error {
		_, err := t.command(ctx, "undo --yes "+changes[t])
		return err
	}}
}

// general are the steps that every subject has, because each of them may read all rows.
var general = []step{
	command("status", ""), command("history", ""), command("export", ""), command("top", ""), watch,
	command("backup", "copy#.db"), command("restore", "restored#.db").after("backup restored#.db"),
	get("/api/v1/status"), get("/api/v1/export"), get("/api/v1/backup"), scrape,
}
