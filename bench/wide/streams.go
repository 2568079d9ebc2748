//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
)

func measureStreams(ctx context.Context, r *round) error {
	return errors.Join(r.measureIdle(ctx, "an idle gRPC stream", openCall, 8), r.measureIdle(ctx, "an idle event stream", openEvents, 1))
}

// measureIdle records the memory of a stream, on fresh proxies. perConnection is the number of streams that share a connection.
func (r *round) measureIdle(ctx context.Context, name string, open operation, perConnection int) error {
	if !r.wants(name) {
		return nil
	}
	if err := errors.Join(r.stopAll(), r.startProxies(ctx)); err != nil {
		return err
	}
	ctx, endStreams := context.WithCancel(ctx)
	defer endStreams()
	for _, t := range r.targets {
		err := t.openStreams(ctx, open, perConnection, 50) // the first ones also fill the pools
		live, liveErr := t.liveMemory(ctx)
		hosts.Sleep(ctx, time.Second)
		memory := t.memory()
		if err := errors.Join(err, liveErr, t.openStreams(ctx, open, perConnection, r.size)); err != nil {
			return fmt.Errorf("%s, %s: %w", name, t.name, err)
		}
		hosts.Sleep(ctx, time.Second)
		r.record(name, "KB", t, (t.memory()-memory)/float64(r.size))
		liveAfter, err := t.liveMemory(ctx)
		if err != nil {
			return err
		}
		if t.isPOP() {
			r.record(name+", heap and stacks", "KB", t, (liveAfter-live)/float64(r.size))
		}
	}
	return nil
}

func (t *target) openStreams(ctx context.Context, open operation, perConnection, count int) error {
	var c client
	for i := range count {
		if i%perConnection == 0 {
			c = t.newClient(true)
		}
		if err := open(ctx, c); err != nil {
			return err
		}
	}
	return nil
}

var liveFigures = regexp.MustCompile(`# (?:HeapAlloc|Stack) = (\d+)`)

// liveMemory returns the kilobytes of heap and stacks that collections leave in a POP, or 0 for a peer.
func (t *target) liveMemory(ctx context.Context) (sum float64, err error) {
	if !t.isPOP() {
		return 0, nil
	}
	const path = "/debug/pprof/heap?gc=1&debug=1"
	_, firstErr := t.get(ctx, path) // pools survive one collection
	profile, err := t.get(ctx, path)
	for _, found := range liveFigures.FindAllSubmatch(profile, -1) {
		bytes, _ := strconv.ParseFloat(string(found[1]), 64) // it has only digits
		sum += bytes / 1024
	}
	return sum, errors.Join(firstErr, err)
}
