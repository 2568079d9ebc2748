//go:build linux

package main

import (
	"bufio"
	"context"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
)

// In the measure overload, a rush of twice the app's capacity is followed by half of it. Clients give up, and the
// app does not notice. The processes are those of the measure queue.

const (
	rushWorkTime  = 500 * time.Millisecond
	rushCapacity  = float64(appWorkers * time.Second / rushWorkTime) // requests per second
	patience      = 3 * time.Second
	shortPatience = 1200 * time.Millisecond
	rushWindows   = 10 // the length of a rush, in windows
	recoveryTime  = 10 * time.Second
)

// rush is a row of the measure.
type rush struct {
	name, title string
	pops        int
	patience    time.Duration
	strict      bool
	unlimited   bool
}

var rushes = []rush{
	{name: "one", title: "twice the capacity: share that reaches a client", pops: 1, patience: patience},
	{name: "two", title: "  clients at two POPs", pops: 2, patience: patience},
	{name: "strict", title: "  with strict limits", pops: 2, patience: patience, strict: true},
	{name: "unlimited", title: "  sync workers, no limit unless tuned", pops: 1, patience: patience, unlimited: true},
	{name: "unlimited.two", title: "  the same at two POPs", pops: 2, patience: patience, unlimited: true},
	{name: "impatient", title: "  with a limit, and clients that give up after 1.2 s", pops: 1, patience: shortPatience},
	{name: "impatient.two", title: "  the same at two POPs", pops: 2, patience: shortPatience},
}

func (r rush) key() string { return "overload." + r.name }

func (r rush) job() crowdJob {
	return crowdJob{Visitors: make([]int, r.pops), WorkTime: rushWorkTime, Patience: r.patience, Strict: r.strict, Unlimited: r.unlimited}
}

const recoveryKey = "overload.after"

func overloadMeasure() measure {
	m := measure{name: "overload", layer: layerQueue, measureAll: measureOverload, length: func(cfg config, _ int) time.Duration {
		return overloadTime(cfg.window)
	}}
	for _, rush := range rushes {
		m.figures = append(m.figures, figures.Figure{Key: rush.key(), Title: rush.title, Unit: "%", More: true},
			figures.Figure{Key: rush.key() + ".wait", Title: "    mean time of a served client", Unit: "ms"})
	}
	m.figures = append(m.figures, figures.Figure{Key: recoveryKey, Title: "  served 10 s later, worst of these", Unit: "%", More: true})
	return m
}

// overloadTime returns the time from the first client of a rush to the last one after it.
func overloadTime(window time.Duration) time.Duration { return (rushWindows+1)*window + recoveryTime }

type rushTrial struct {
	crowdTrial
	key string // of its figure
}

func measureOverload(ctx context.Context, r *rig, ins []*instance) (map[string]outcome, error) {
	var trials []*rushTrial
	for _, rush := range rushes {
		for _, in := range ins {
			if canRun := rush.pops == 1 || isEdgeproxy(in.name); canRun && r.cfg.hasRow(rush.name) {
				trials = append(trials, &rushTrial{crowdTrial{target: in.target, job: rush.job()}, rush.key()})
			}
		}
	}
	if err := runTrials(ctx, r, trials); err != nil {
		return nil, err
	}
	outs := emptyOutcomes(ins)
	for _, t := range trials {
		t.addTo(outs[t.target.name].figures)
	}
	return outs, nil
}

func (t *rushTrial) addTo(values sample) {
	values[t.key], values[t.key+".wait"] = 100*t.result.Useful, t.result.Wait
	if worst, ok := values[recoveryKey]; !ok || 100*t.result.Recovered < worst {
		values[recoveryKey] = 100 * t.result.Recovered
	}
}

// runSyncWorker accepts a connection only when it is free, as a worker of gunicorn or php-fpm does.
func (job crowdJob) runSyncWorker(ln net.Listener) {
	for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
		if _, err := http.ReadRequest(bufio.NewReader(conn)); err == nil {
			time.Sleep(job.WorkTime)
			_, _ = io.WriteString(conn, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n") // the client may have left
		}
		conn.Close()
	}
}

// rush sends clients to random proxies, at random times that are the same in each run.
func (job crowdJob) rush(client *http.Client) crowdResult {
	client.Timeout = job.Patience
	var clients sync.WaitGroup
	var useful, waited, late, lateServed atomic.Int64
	start, length, random := time.Now(), rushWindows*job.Window, rand.New(rand.NewPCG(1, 2))
	for at := time.Duration(0); at < overloadTime(job.Window) || late.Load() == 0; {
		time.Sleep(at - time.Since(start))
		proxy, isLate := job.Proxies[random.IntN(len(job.Proxies))], at >= length+recoveryTime
		if isLate {
			late.Add(1)
		}
		clients.Go(func() {
			began := time.Now()
			switch err := visit(client, proxy); {
			case err != nil:
			case isLate:
				lateServed.Add(1)
			case time.Since(start) < length+rushWorkTime: // its work began during the rush
				useful.Add(1)
				waited.Add(time.Since(began).Milliseconds())
			}
		})
		rate := 2 * rushCapacity
		if at >= length {
			rate = rushCapacity / 2
		}
		at += time.Duration(random.ExpFloat64() / rate * float64(time.Second))
	}
	clients.Wait()
	return crowdResult{
		Useful:    float64(useful.Load()) / (rushCapacity * length.Seconds()),
		Wait:      float64(waited.Load()) / float64(max(1, useful.Load())),
		Recovered: float64(lateServed.Load()) / float64(late.Load()),
	}
}
