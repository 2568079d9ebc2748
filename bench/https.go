//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
	"golang.org/x/sync/errgroup"
)

const (
	pageSize       = 1024 // bytes in the body of each answer
	httpsConns     = 32   // connections in the measures of requests, each with one request at a time
	warmUpRequests = 2000 // their rate says how many requests fill the window
)

// httpsMeasures returns the measures of the targets as proxies for HTTPS.
func httpsMeasures() []measure {
	return []measure{
		h2loadMeasure("https1", "HTTPS requests of 1 KB, HTTP/1.1", layerHTTPS, h2loadJob{"/", []string{"--h1"}}),
		h2loadMeasure("https2", "HTTPS requests of 1 KB, HTTP/2", layerHTTPS, h2loadJob{"/", []string{"--npn-list=h2"}}),
		{
			name: "https-idle", layer: layerHTTPS, measureOne: idleMeasure(idleHTTP(1), idleHTTP(2)),
			figures: []figures.Figure{
				{Key: "https-idle.1", Title: "idle HTTP/1.1 clients: memory each", Unit: "KB", Digits: 1},
				{Key: "https-idle.2", Title: "idle HTTP/2 clients: memory each", Unit: "KB", Digits: 1},
			},
		},
	}
}

// placeWebApp starts the web app and makes it the backend of the targets.
func (r *rig) placeWebApp(ctx context.Context, targets []*target) error {
	if r.webApp == nil { // otherwise another layer has started it
		if err := r.launchWebApp(ctx); err != nil {
			return err
		}
	}
	for _, t := range targets {
		t.backends = []netip.AddrPort{r.webAppAddr}
		if t.layer == layerToTLS {
			t.backends[0] = netip.AddrPortFrom(appTLSIP, r.webAppAddr.Port())
		}
		if t.layer == layerPair {
			t.backends = append(t.backends, netip.AddrPortFrom(appSecondIP, r.webAppAddr.Port()))
		}
		if t.layer == layerPHP && r.fpm == nil {
			if err := r.launchFPM(); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *rig) launchWebApp(ctx context.Context) error {
	port, err := r.ports.take()
	if err != nil {
		return err
	}
	r.webAppAddr = netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 19, 0, 1}), port)
	if r.webApp, err = startHelper(roleWebApp, r.dir); err != nil {
		return err
	}
	var reply backendReply
	if err := r.webApp.Ask(ctx, askGrace, webAppJob{r.webAppAddr, r.dir}, &reply); err != nil {
		return err
	}
	if reply.Err != "" {
		return errors.New(reply.Err)
	}
	return nil
}

// startWebApp answers every request with a page, until the process ends.
func startWebApp(job webAppJob) backendReply {
	listeners, err := job.listen()
	if err != nil {
		return backendReply{Err: err.Error()}
	}
	short, long := bytes.Repeat([]byte("x"), pageSize), longPage()
	withLength := map[string][]byte{longPagePath: long, photoPath: long[:fileSize], largePath: pageOf(largeSize)}
	app := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		page := short
		switch r.URL.Path {
		case chunkedPath:
			page = long[:fileSize]
		case longPagePath, photoPath, largePath:
			page = withLength[r.URL.Path]
			w.Header().Set("Content-Length", strconv.Itoa(len(page)))
		case cachedPath:
			time.Sleep(missTime)
			page = long[:fileSize]
			w.Header().Set("Content-Length", strconv.Itoa(len(page)))
			w.Header().Set("Cache-Control", "public, max-age=86400")
		}
		w.Header().Set("Content-Type", "text/plain")
		_, _ = w.Write(page) // the client counts what fails
	})
	for _, ln := range listeners {
		go http.Serve(ln, withLoginServer(app))
	}
	return backendReply{}
}

// h2loadJob is the request of a measure.
type h2loadJob struct {
	path  string
	flags []string
}

// h2loadMeasure returns a measure of requests over kept connections. Without h2load it measures nothing.
func h2loadMeasure(name, title string, l layer, job h2loadJob) measure {
	return measure{
		name: name, layer: l, windowed: true,
		figures: []figures.Figure{
			{Key: name + ".rate", Title: title, Unit: "1/s", More: true},
			{Key: name + ".cpu", Title: "  CPU per request", Unit: "µs", Digits: 1},
			{Key: name + ".p99", Title: "  p99", Unit: "µs"},
			{Key: name + ".body", Title: "  body as it is sent", Unit: "bytes"},
		},
		measureOne: func(ctx context.Context, r *rig, in *instance) (outcome, error) {
			warmUp, err := r.h2load(ctx, in, job, warmUpRequests, askGrace)
			if errors.Is(err, exec.ErrNotFound) {
				return outcome{errors: 1, firstError: "h2load is not installed"}, nil
			} else if err != nil {
				return outcome{}, err
			}
			proxy := map[string][]int{groupProxy: in.pids()}
			before, errBefore := cpuTimes(proxy)
			res, err := r.h2load(ctx, in, job, max(warmUpRequests, int(warmUp.rate*r.cfg.window.Seconds())), 2*r.cfg.window+askGrace)
			after, errAfter := cpuTimes(proxy)
			if err := errors.Join(errBefore, err, errAfter); err != nil {
				return outcome{}, err
			}
			return outcome{errors: res.failed, firstError: "h2load counts failed requests", figures: sample{
				name + ".rate": res.rate,
				name + ".body": float64(res.bodyBytes) / float64(res.succeeded),
				name + ".p99":  res.p99 / 1e3,
				name + ".cpu":  float64((after[groupProxy] - before[groupProxy]).Microseconds()) / float64(res.succeeded),
			}}, nil
		},
	}
}

// h2loadResult has the counts of requests that h2load prints.
type h2loadResult struct {
	rate              float64 // per second
	p99               float64 // ns
	succeeded, failed int64
	bodyBytes         int64
}

var h2loadSummary = regexp.MustCompile(`([\d.]+) req/s.*\n.* (\d+) succeeded, (\d+) failed.*\n.*\n.*\((\d+)\) data`)

// h2load sends a number of requests, because with --duration it sometimes does not end. It returns an error if none succeeded.
func (r *rig) h2load(ctx context.Context, in *instance, job h2loadJob, requests int, limit time.Duration) (res h2loadResult, err error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	log := filepath.Join(r.dir, "h2load.log")
	defer os.Remove(log) // h2load would append to it
	out, err := exec.CommandContext(ctx, "h2load", append(slices.Clone(job.flags), "--requests="+strconv.Itoa(requests), "--clients="+strconv.Itoa(httpsConns),
		"--log-file="+log, "--groups=X25519", "--tls13-ciphers=TLS_AES_128_GCM_SHA256", "--connect-to="+in.addrs[0].String(),
		"https://"+siteName+job.path)...).CombinedOutput()
	if err != nil {
		return res, fmt.Errorf("h2load: %w\n%s", err, out)
	}
	if found := h2loadSummary.FindSubmatch(out); found != nil {
		_, err = fmt.Sscan(string(bytes.Join(found[1:], []byte(" "))), &res.rate, &res.succeeded, &res.failed, &res.bodyBytes)
	}
	if err != nil || res.succeeded == 0 {
		return res, fmt.Errorf("nothing came through:\n%s", out)
	}
	res.p99, err = p99OfLog(log)
	return res, err
}

// p99OfLog returns the p99 of the requests in a log of h2load, in ns. A line has the start, the status and the duration in µs.
func p99OfLog(path string) (float64, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	var all histogram
	for line := range strings.Lines(string(text)) {
		var start, status, took int64
		if _, err := fmt.Sscan(line, &start, &status, &took); err != nil {
			return 0, fmt.Errorf("h2load logs %q: %w", line, err)
		}
		all.add(time.Duration(took) * time.Microsecond)
	}
	return all.quantile(0.99), nil
}

// idleClients is a kind of client that makes one request and stays connected.
type idleClients struct {
	key     string // of their figure
	request func(context.Context, net.Conn) error
}

func idleHTTP(major int) idleClients {
	return idleClients{fmt.Sprintf("https-idle.%d", major), func(ctx context.Context, c net.Conn) error { return getPage(ctx, c, major) }}
}

// idleMeasure measures the memory per idle client, on a new process for each kind.
func idleMeasure(kinds ...idleClients) func(context.Context, *rig, *instance) (outcome, error) {
	return func(ctx context.Context, r *rig, in *instance) (outcome, error) {
		out := outcome{figures: sample{}}
		for _, kind := range kinds {
			_, err := r.withNewProcess(ctx, in.target, "fresh"+string(in.layer), func(fresh *instance) (outcome, error) {
				growth, err := r.growthByIdleClients(ctx, fresh, kind)
				out.figures[kind.key] = growth / 1024 / float64(r.cfg.idleConns)
				return out, err
			})
			if err != nil {
				return outcome{}, err
			}
		}
		return out, nil
	}
}

// growthByIdleClients returns by how many bytes the target's memory grows for idle clients.
func (r *rig) growthByIdleClients(ctx context.Context, in *instance, kind idleClients) (float64, error) {
	time.Sleep(r.cfg.settleTime)
	before, err := footprintOf(in.pids())
	if err != nil {
		return 0, err
	}
	clients, ctx := errgroup.WithContext(ctx)
	clients.SetLimit(8)
	for i := 0; i < r.cfg.idleConns && ctx.Err() == nil; i++ {
		c, err := net.Dial("tcp", in.addrs[0].String()) // here, because only this goroutine is in bench's network namespace
		if err != nil {
			return 0, err
		}
		defer c.Close()
		clients.Go(func() error { return kind.request(ctx, c) })
	}
	if err := clients.Wait(); err != nil {
		return 0, err
	}
	time.Sleep(r.cfg.idleTime)
	after, err := footprintOf(in.pids())
	if open := after.fds - before.fds; err == nil && open < 0.9*float64(r.cfg.idleConns) {
		err = fmt.Errorf("only %.0f of %d clients are still connected", open, r.cfg.idleConns)
	}
	return after.rss - before.rss, err
}

// getPage gets the page by HTTPS over c, and leaves c open.
func getPage(ctx context.Context, c net.Conn, major int) error {
	ctx, cancel := context.WithTimeout(ctx, launchLimit)
	defer cancel()
	transport := &http.Transport{
		DialContext:       func(context.Context, string, string) (net.Conn, error) { return c, nil },
		TLSClientConfig:   clientTLS(),
		ForceAttemptHTTP2: major == 2,
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+siteName+"/", nil)
	if err != nil {
		return err
	}
	answer, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	size, err := io.Copy(io.Discard, answer.Body)
	if err == nil && (answer.StatusCode != http.StatusOK || answer.ProtoMajor != major || size != pageSize) {
		err = fmt.Errorf("%s %s with %d bytes, want the page by HTTP/%d", answer.Proto, answer.Status, size, major)
	}
	return err
}
