//go:build linux

package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os/exec"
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
		httpsRequests("https1", "HTTP/1.1", "--h1"),
		httpsRequests("https2", "HTTP/2", "--npn-list=h2"),
		{
			name: "https-idle", https: true, measureOne: measureIdleHTTPS,
			figures: []figures.Figure{
				{Key: "https-idle.1", Title: "idle HTTP/1.1 clients: memory each", Unit: "KB", Digits: 1},
				{Key: "https-idle.2", Title: "idle HTTP/2 clients: memory each", Unit: "KB", Digits: 1},
			},
		},
	}
}

// launchHTTPS starts the web app and the targets' twins for HTTPS. It starts nothing if no measure needs them.
func (r *rig) launchHTTPS(ctx context.Context, targets []*target) ([]*instance, error) {
	targets = slices.DeleteFunc(slices.Clone(targets), func(t *target) bool { return t.https == nil })
	if len(targets) == 0 || !slices.ContainsFunc(r.cfg.measures, func(m measure) bool { return m.https }) {
		return nil, nil
	}
	port, err := r.ports.take()
	if err != nil {
		return nil, err
	}
	app := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 19, 0, 1}), port)
	if r.webApp, err = startHelper(roleWebApp, r.dir); err != nil {
		return nil, err
	}
	var reply backendReply
	if err := r.webApp.Ask(ctx, askGrace, app, &reply); err != nil {
		return nil, err
	}
	if reply.Err != "" {
		return nil, errors.New(reply.Err)
	}
	var ins []*instance
	for _, t := range targets {
		t.https.backends = []netip.AddrPort{app}
		in, err := r.launch(ctx, t.https, "https")
		if err != nil {
			return nil, err
		}
		ins = append(ins, in)
	}
	return ins, nil
}

// startWebApp answers every request at addr with a page, until the process ends.
func startWebApp(addr netip.AddrPort) backendReply {
	ln, err := net.Listen("tcp", addr.String())
	if err != nil {
		return backendReply{Err: err.Error()}
	}
	page := bytes.Repeat([]byte("x"), pageSize)
	go http.Serve(ln, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain")
		_, _ = w.Write(page) // the client counts what fails
	}))
	return backendReply{}
}

// httpsRequests returns a measure of requests over kept connections. protocolFlag is for h2load. Without h2load it measures nothing.
func httpsRequests(name, protocol, protocolFlag string) measure {
	return measure{
		name: name, https: true, windowed: true,
		figures: []figures.Figure{
			{Key: name + ".rate", Title: "HTTPS requests of 1 KB, " + protocol, Unit: "1/s", More: true},
			{Key: name + ".cpu", Title: "  CPU per request", Unit: "µs", Digits: 1},
		},
		measureOne: func(ctx context.Context, r *rig, in *instance) (outcome, error) {
			warmUp, err := h2load(ctx, in, protocolFlag, warmUpRequests, askGrace)
			if errors.Is(err, exec.ErrNotFound) {
				return outcome{errors: 1, firstError: "h2load is not installed"}, nil
			} else if err != nil {
				return outcome{}, err
			}
			proxy := map[string][]int{groupProxy: in.pids()}
			before, errBefore := cpuTimes(proxy)
			res, err := h2load(ctx, in, protocolFlag, max(warmUpRequests, int(warmUp.rate*r.cfg.window.Seconds())), 2*r.cfg.window+askGrace)
			after, errAfter := cpuTimes(proxy)
			if err := errors.Join(errBefore, err, errAfter); err != nil {
				return outcome{}, err
			}
			return outcome{errors: res.failed, firstError: "h2load counts failed requests", figures: sample{
				name + ".rate": res.rate,
				name + ".cpu":  float64((after[groupProxy] - before[groupProxy]).Microseconds()) / float64(res.succeeded),
			}}, nil
		},
	}
}

// h2loadResult has the counts of requests that h2load prints.
type h2loadResult struct {
	rate              float64 // per second
	succeeded, failed int64
}

var h2loadSummary = regexp.MustCompile(`([\d.]+) req/s.*\n.* (\d+) succeeded, (\d+) failed`)

// h2load sends a number of requests, because with --duration it sometimes does not end. It returns an error if none succeeded.
func h2load(ctx context.Context, in *instance, protocolFlag string, requests int, limit time.Duration) (res h2loadResult, err error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	out, err := exec.CommandContext(ctx, "h2load", protocolFlag, "--requests="+strconv.Itoa(requests), "--clients="+strconv.Itoa(httpsConns),
		"--tls13-ciphers=TLS_AES_128_GCM_SHA256", "--connect-to="+in.addrs[0].String(), "https://"+siteName+"/").CombinedOutput()
	if err != nil {
		return res, fmt.Errorf("h2load: %w\n%s", err, out)
	}
	if found := h2loadSummary.FindSubmatch(out); found != nil {
		_, err = fmt.Sscan(string(bytes.Join(found[1:], []byte(" "))), &res.rate, &res.succeeded, &res.failed)
	}
	if err != nil || res.succeeded == 0 {
		return res, fmt.Errorf("nothing came through:\n%s", out)
	}
	return res, nil
}

// measureIdleHTTPS measures the memory for clients that have got one page and stay connected, on a new process for each protocol.
func measureIdleHTTPS(ctx context.Context, r *rig, in *instance) (outcome, error) {
	out := outcome{figures: sample{}}
	for _, major := range []int{1, 2} {
		_, err := r.withNewProcess(ctx, in.target, "https-fresh", func(fresh *instance) (outcome, error) {
			growth, err := r.growthByIdleClients(ctx, fresh, major)
			out.figures[fmt.Sprintf("https-idle.%d", major)] = growth / 1024 / float64(r.cfg.idleConns)
			return out, err
		})
		if err != nil {
			return outcome{}, err
		}
	}
	return out, nil
}

// growthByIdleClients returns by how many bytes the target's memory grows for clients of a major version of HTTP.
func (r *rig) growthByIdleClients(ctx context.Context, in *instance, major int) (float64, error) {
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
		clients.Go(func() error { return getPage(ctx, c, major) })
	}
	if err := clients.Wait(); err != nil {
		return 0, err
	}
	time.Sleep(r.cfg.settleTime)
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
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true}, // bench has made the certificate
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

// ratiosToCaddy returns a line for each measure with edgeproxy's ratios to Caddy, by which its goals for HTTPS are set.
func (r *results) ratiosToCaddy() string {
	var b strings.Builder
	for _, m := range r.measures {
		var ratios []string
		for _, f := range m.figures {
			if byTarget := r.values[f.Key]; len(byTarget[edgeproxy]) > 0 && len(byTarget[caddy]) > 0 {
				ratios = append(ratios, strings.TrimSpace(f.Title)+" "+figures.Times(figures.Ratio(byTarget[edgeproxy], byTarget[caddy])))
			}
		}
		if len(ratios) > 0 {
			fmt.Fprintf(&b, "edgeproxy to caddy: %s\n", strings.Join(ratios, "; "))
		}
	}
	return b.String()
}
