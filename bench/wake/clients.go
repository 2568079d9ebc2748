//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
)

const progressPeriod = 30 * time.Second

// outcome is what happened to one job.
type outcome struct {
	job
	wait time.Duration // its whole time, less its work if it succeeded
	lag  time.Duration // by which the client sent it too late
	err  error
}

// play sends each job of each app at its time. It returns when all have ended, and the workers have had time to stop.
func (w *world) play(ctx context.Context) {
	start := time.Now()
	var sending sync.WaitGroup
	var last time.Duration
	for _, a := range w.apps {
		a.outcomes = make([]outcome, len(a.trace.jobs))
		for i, j := range a.trace.jobs {
			last = max(last, j.at)
			sending.Go(func() { a.outcomes[i] = w.sendAt(ctx, start.Add(j.at), a, j) })
		}
	}
	for at := time.Duration(0); at <= last && ctx.Err() == nil; at += progressPeriod {
		hosts.Sleep(ctx, at-time.Since(start))
		fmt.Fprintf(os.Stderr, "second %.0f of %.0f\n", time.Since(start).Seconds(), last.Seconds())
	}
	sending.Wait()
	_ = hosts.Retry(ctx, w.countAwake) // the report shows those that remain
}

// countAwake records how many workers of each app run, and returns an error if any does.
func (w *world) countAwake() (err error) {
	for _, a := range w.apps {
		a.awake = 0
		for _, worker := range a.workers {
			if worker.isRunning.Load() {
				a.awake++
				err = fmt.Errorf("the worker %s runs", worker.name)
			}
		}
	}
	return err
}

func (w *world) sendAt(ctx context.Context, at time.Time, a *app, j job) outcome {
	hosts.Sleep(ctx, time.Until(at))
	began := time.Now()
	err := post(ctx, w.hosts[j.region], fmt.Sprintf("http://127.0.0.1:%d/?work=%s", a.port, j.work))
	o := outcome{job: j, wait: time.Since(began), lag: began.Sub(at), err: err}
	if err == nil {
		o.wait -= j.work
	}
	return o
}

// post makes a request from a host, on a new connection. Neither the client nor a POP repeats a POST.
func post(ctx context.Context, host *hosts.Host, url string) error {
	dial := func(ctx context.Context, network, addr string) (c net.Conn, err error) {
		err = host.Do(func() error { c, err = new(net.Dialer).DialContext(ctx, network, addr); return err })
		return c, err
	}
	client := http.Client{Timeout: queueTimeout + 10*time.Second, Transport: &http.Transport{DialContext: dial}}
	defer client.CloseIdleConnections()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, nil)
	if err != nil {
		return err
	}
	res, err := client.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return errors.New(res.Status)
	}
	return nil
}
