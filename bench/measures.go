//go:build linux

package main

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
)

// sample has the values of one measurement, by the key of their figure.
type sample map[string]float64

// outcome is the result of one measurement of one target.
type outcome struct {
	figures    sample
	errors     int64
	firstError string                   // the first error
	cpu        map[string]time.Duration // used within window, by group of processes
	window     time.Duration
}

// layer is the protocol between a proxy and its clients. A target runs one process for each layer.
type layer string

const (
	layerTCP      layer = ""
	layerTLS      layer = "tls"
	layerHTTPS    layer = "https"
	layerSite     layer = "site"      // HTTPS with compression and files
	layerCache    layer = "cache"     // HTTPS with a cache and compression
	layerToSocket layer = "to-socket" // HTTPS, with the backend at a Unix socket
	layerToTLS    layer = "to-tls"    // HTTPS, with TLS to the backend
	layerPHP      layer = "php"       // HTTPS, with a directory and php-fpm
	layerLogin    layer = "login"     // HTTPS, with forward authentication
	layerPair     layer = "pair"      // HTTPS, with two backends
	layerQueue    layer = "queue"     // plain HTTP; its measures start the processes
)

// measure is a kind of measurement. It has either each, which measures one target, or all, which measures all together.
type measure struct {
	name       string
	windowed   bool                                        // lasts config.window; other measures take about a second
	length     func(cfg config, targets int) time.Duration // of a round, if it takes much longer than a window; or nil
	layer      layer
	figures    []figures.Figure
	measureOne func(context.Context, *rig, *instance) (outcome, error)
	measureAll func(context.Context, *rig, []*instance) (map[string]outcome, error)
}

// allMeasures returns the measures in the order in which they run and are printed.
func allMeasures() []measure {
	return slices.Concat([]measure{
		{
			name: "connections", windowed: true, measureOne: churnMeasure("connections", loadJob{}),
			figures: churnFigures("connections", "connect, request, reply, close"),
		},
		{
			name: "resets", windowed: true, measureOne: churnMeasure("resets", loadJob{Reset: true}),
			figures: churnFigures("resets", "connect, request, reply, reset"),
		},
		{
			name: "requests", windowed: true, measureOne: requestsMeasure("requests"),
			figures: requestFigures("requests", "requests over kept connections"),
		},
		{
			name: "latency", windowed: true, measureAll: measureLatency,
			figures: []figures.Figure{
				{Key: "latency.rtt", Title: "one connection: round trip p50", Unit: "µs", Digits: 1},
				{Key: "latency.added", Title: "  of it added by the proxy", Unit: "µs", Digits: 1},
				{Key: "latency.p99", Title: "  added at p99", Unit: "µs", Digits: 1},
				{Key: "latency.p999", Title: "  added at p99.9", Unit: "µs", Digits: 1},
			},
		},
		{
			name: "bulk", windowed: true, measureOne: bulkMeasure("bulk"),
			figures: bulkFigures("bulk", "bulk"),
		},
		{
			name: "idle", measureOne: measureIdle,
			figures: []figures.Figure{
				{Key: "idle.rss", Title: "idle connections: memory each", Unit: "KB", Digits: 2},
				{Key: "idle.fds", Title: "  descriptors each", Digits: 2},
				{Key: "idle.base", Title: "  memory before the first", Unit: "MB", Digits: 1},
			},
		},
		{
			name: "curve", measureOne: measureMemoryCurve,
			figures: []figures.Figure{
				{Key: "curve.800", Title: "memory with 10 connections", Unit: "MB", Digits: 1},
				{Key: "curve.80", Title: "  100", Unit: "MB", Digits: 1},
				{Key: "curve.8", Title: "  1,000", Unit: "MB", Digits: 1},
				{Key: "curve.1", Title: "  8,000", Unit: "MB", Digits: 1},
			},
		},
		{
			name: "many", windowed: true, measureOne: measureManyBackends,
			figures: []figures.Figure{
				{Key: "many.few", Title: "CPU per connection with 10 backends", Unit: "µs", Digits: 1},
				{Key: "many.many", Title: "  10,000", Unit: "µs", Digits: 1},
				{Key: "many.times", Title: "  times as much", Digits: 2},
			},
		},
		{
			name: "start", measureOne: measureStart,
			figures: []figures.Figure{
				{Key: "start.accept", Title: "start: exec to first accept", Unit: "ms", Digits: 1},
				{Key: "start.reply", Title: "  exec to first reply", Unit: "ms", Digits: 1},
			},
		},
		slowMeasure(),
	}, tlsMeasures(), httpsMeasures(), pairMeasures(), siteMeasures(), endpointMeasures(), phpMeasures(), forwardAuthMeasures(), queueMeasures())
}

func churnFigures(key, title string) []figures.Figure {
	return []figures.Figure{
		{Key: key + ".rate", Title: title, Unit: "1/s", More: true},
		{Key: key + ".cpu", Title: "  CPU per connection", Unit: "µs", Digits: 1},
		{Key: key + ".p50", Title: "  p50", Unit: "µs"},
		{Key: key + ".p99", Title: "  p99", Unit: "µs"},
	}
}

func requestFigures(key, title string) []figures.Figure {
	return []figures.Figure{
		{Key: key + ".rate", Title: title, Unit: "1/s", More: true},
		{Key: key + ".cpu", Title: "  CPU per request", Unit: "µs", Digits: 2},
		{Key: key + ".p50", Title: "  p50", Unit: "µs"},
		{Key: key + ".p99", Title: "  p99", Unit: "µs"},
	}
}

func bulkFigures(key, title string) []figures.Figure {
	return []figures.Figure{
		{Key: key + ".rate", Title: title, Unit: "GB/s", Digits: 2, More: true},
		{Key: key + ".cpu", Title: "  CPU per GB", Unit: "s", Digits: 3},
	}
}

func measureNames() string {
	var out []string
	for _, m := range allMeasures() {
		out = append(out, m.name)
	}
	return strings.Join(out, ",")
}

// pickMeasures returns the measures with the wanted names, in the order of allMeasures, or all measures if wanted is empty.
func pickMeasures(wanted []string) ([]measure, error) {
	if len(wanted) == 0 {
		return allMeasures(), nil
	}
	asked := make(map[string]bool)
	for _, name := range wanted {
		asked[name] = true
	}
	var out []measure
	for _, m := range allMeasures() {
		if asked[m.name] {
			out = append(out, m)
			delete(asked, m.name)
		}
	}
	for name := range asked {
		return nil, fmt.Errorf("unknown measure %q; there are %s", name, measureNames())
	}
	return out, nil
}

// warmUpTime returns how long a load runs before its window of length w begins.
func warmUpTime(w time.Duration) time.Duration {
	return min(max(w/10, 50*time.Millisecond), 500*time.Millisecond)
}

// runWindow runs a job for one window and returns its result. It returns an error if no operation succeeded.
func (r *rig) runWindow(ctx context.Context, in *instance, j loadJob) (loadResult, outcome, error) {
	j.Warm, j.Window = warmUpTime(r.cfg.window), r.cfg.window
	res, err := r.runJob(ctx, in, j)
	if err == nil && res.Ops == 0 {
		err = fmt.Errorf("nothing came through; first of %d errors: %s", res.Errors, res.First)
	}
	return res, outcome{errors: res.Errors, firstError: res.First, cpu: res.CPU, window: res.Window}, err
}

// setCPUPerOp sets s[key] to the proxy's CPU time per operation, in units of one (time.Microsecond, …), if there is a proxy.
func (res loadResult) setCPUPerOp(s sample, key string, ops float64, one time.Duration) {
	if cpu, ok := res.CPU[groupProxy]; ok {
		s[key] = float64(cpu) / float64(one) / ops
	}
}

// rates returns the figures of the measures connections, resets and requests.
func (res loadResult) rates(key string) sample {
	s := sample{
		key + ".rate": float64(res.Ops) / res.Window.Seconds(),
		key + ".p50":  res.P50[0] / 1e3,
		key + ".p99":  res.P99[0] / 1e3,
	}
	res.setCPUPerOp(s, key+".cpu", float64(res.Ops), time.Microsecond)
	return s
}

func churnMeasure(key string, job loadJob) func(context.Context, *rig, *instance) (outcome, error) {
	return func(ctx context.Context, r *rig, in *instance) (outcome, error) {
		if err := checkTracking(warmUpTime(r.cfg.window) + r.cfg.window); err != nil {
			return outcome{}, err
		}
		job.Kind, job.Conns = jobConnect, r.cfg.conns
		res, out, err := r.runWindow(ctx, in, job)
		if err == nil {
			out.figures = res.rates(key)
		}
		return out, err
	}
}

func requestsMeasure(key string) func(context.Context, *rig, *instance) (outcome, error) {
	return func(ctx context.Context, r *rig, in *instance) (outcome, error) {
		res, out, err := r.runWindow(ctx, in, loadJob{Kind: jobRequest, Conns: r.cfg.conns})
		if err == nil {
			out.figures = res.rates(key)
		}
		return out, err
	}
}

func bulkMeasure(key string) func(context.Context, *rig, *instance) (outcome, error) {
	return func(ctx context.Context, r *rig, in *instance) (outcome, error) {
		res, out, err := r.runWindow(ctx, in, loadJob{Kind: jobStream, Conns: r.cfg.streams})
		if err == nil {
			gb := float64(res.Bytes) / 1e9
			out.figures = sample{key + ".rate": gb / res.Window.Seconds()}
			res.setCPUPerOp(out.figures, key+".cpu", gb, time.Second)
		}
		return out, err
	}
}

// measureLatency measures all targets and one backend in turns, over one connection each. Otherwise they could not be
// compared: the machine changes between two states (how deep its cores sleep), which have different latencies.
func measureLatency(ctx context.Context, r *rig, ins []*instance) (map[string]outcome, error) {
	backend := &instance{target: ins[0].target}
	j := loadJob{Kind: jobLatency, Conns: 1, Addrs: []netip.AddrPort{backend.backends[0]}, Sources: backend.sources[:1]}
	for _, in := range ins {
		j.Addrs = append(j.Addrs, in.addrs[0])
		j.Sources = append(j.Sources, in.sources[0])
	}
	res, _, err := r.runWindow(ctx, backend, j)
	if err == nil && res.Errors > 0 {
		err = fmt.Errorf("%s", res.First)
	}
	if err != nil {
		return nil, err
	}
	out := map[string]outcome{direct: {figures: sample{"latency.rtt": res.P50[0] / 1e3}}}
	added := func(quantiles []float64, i int) float64 { return (quantiles[i+1] - quantiles[0]) / 1e3 }
	for i, in := range ins {
		if in.proc != nil {
			out[in.name] = outcome{figures: sample{"latency.rtt": res.P50[i+1] / 1e3, "latency.added": added(res.P50, i),
				"latency.p99": added(res.P99, i), "latency.p999": added(res.P999, i)}}
		}
	}
	return out, nil
}
