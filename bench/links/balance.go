//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
)

// With -balance, three proxies that are 100 ms apart spread HTTP requests over the same servers. It is
// the model of bench/balance with real processes. All kinds of proxy run at the same time, each with
// servers of its own, and get the same requests.

const (
	servers       = 6
	serverWorkers = 8 // requests that a server works on at a time
	meanRequest   = 53 * time.Millisecond
	answerTimeout = 5 * time.Second // a request that fails counts as this long
	balanceWarmUp = 4 * time.Second
	balanceWindow = 20 * time.Second
	burstEvery    = 5 * time.Second
)

// balancers are the kinds of proxy. HAProxy's default is roundrobin.
var balancers = []string{"edgeproxy", "roundrobin", "leastconn"}

// traffic describes the requests of one case.
type traffic struct {
	name       string
	load       float64 // share of the workers' time that the requests need
	slowServer bool    // the first server takes ten times as long
	busyProxy  bool    // the first proxy gets 80 % of the requests
	burst      int     // further requests at once, every burstEvery
}

var traffics = []traffic{
	{name: "load 0.85", load: 0.85},
	{name: "slow backend", load: 0.7, slowServer: true},
	{name: "slow backend, busy POP, burst", load: 0.7, slowServer: true, busyProxy: true, burst: 200},
}

// farm is one kind of proxy on each host, with its servers.
type farm struct {
	pair             // the processes
	addrs   []string // of the servers, the same on each host
	limit   int      // of the requests at each server, as the proxies are told; 0: none
	chained bool     // only the last HAProxy reaches the servers, and the others send to it
	apiPort int      // of each POP's admin API, or each HAProxy's runtime API
	clients []*http.Client

	mu    sync.Mutex
	times []time.Duration // until the answer
}

// measureBalance prints the p99 of each kind of proxy for each case.
func (w *world) measureBalance(ctx context.Context) (err error) {
	all, err := newTriangle()
	if err != nil {
		return err
	}
	var farms []*farm
	for _, name := range balancers {
		f := w.newFarm(name)
		defer func() { err = errors.Join(err, f.Stop()) }()
		if err := w.startFarm(ctx, f, name, all, newServers()); err != nil {
			return err
		}
		farms = append(farms, f)
	}
	fmt.Printf("%-32s %11s %11s %11s\n", "p99 until the answer, ms", balancers[0], balancers[1], balancers[2])
	for _, t := range traffics {
		if t.play(ctx, farms); ctx.Err() != nil {
			return ctx.Err()
		}
		fmt.Printf("%-32s %11d %11d %11d\n", t.name, farms[0].takeP99(), farms[1].takeP99(), farms[2].takeP99())
	}
	return nil
}

// newTriangle returns three hosts. A packet takes 100 ms from one to another.
func newTriangle() (all []*hosts.Host, err error) {
	for i := range 3 {
		h, err := hosts.New(fmt.Sprint("192.0.2.", 11+i))
		if err != nil {
			return nil, err
		}
		for j, other := range all {
			a, errA := h.AddInterface(fmt.Sprint("to", j), other.Addr, "cubic")
			b, errB := other.AddInterface(fmt.Sprint("to", i), h.Addr, "cubic")
			if err := cmp.Or(errA, errB); err != nil {
				return nil, err
			}
			hosts.NewLine(a, b, hosts.Quality{RoundTrip: 2 * longRoundTrip, Mbit: 1000})
		}
		all = append(all, h)
	}
	return all, nil
}

func (w *world) newFarm(name string) *farm {
	dir := filepath.Join(w.dir, "farm-"+name) // w.dir also has the program "edgeproxy"
	return &farm{apiPort: hosts.NewPort(), port: hosts.NewPort(), Dir: dir}
}

// startFarm starts the servers, and a proxy on each host. balancer is "edgeproxy", or an algorithm of HAProxy.
func (w *world) startFarm(ctx context.Context, f *farm, balancer string, all []*hosts.Host, handlers []http.Handler) error {
	errs := []error{os.Mkdir(f.Dir, 0o700)}
	for i, handler := range handlers {
		f.addrs = append(f.addrs, fmt.Sprint("127.0.0.1:", hosts.NewPort()))
		errs = append(errs, serveOnAll(all, f.addrs[i], handler))
	}
	if balancer == "edgeproxy" {
		errs = append(errs, f.StartMesh(ctx, w.cfg.edgeproxy, w.certFile(), f.pops(all)))
	} else {
		errs = append(errs, f.startHAProxies(balancer, all))
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	for i, h := range all {
		f.clients = append(f.clients, clientOn(h))
		if err := hosts.Retry(ctx, func() error { return f.get(i, "length=1ms") }); err != nil {
			return err
		}
	}
	return nil
}

func (f *farm) pops(all []*hosts.Host) (pops []hosts.POP) {
	settings := []string{fmt.Sprint("API_ADDR=127.0.0.1:", f.apiPort), "API_TOKEN=" + apiToken}
	for i, h := range all {
		pops = append(pops, hosts.POP{Name: fmt.Sprint("pop-", i), Host: h, Settings: settings})
	}
	for i, addr := range f.addrs {
		pops[0].Commands = append(pops[0].Commands, fmt.Sprintf("backend add web-%d --app web --region eu --pop= --addr %s --hard %d", i, addr, f.limit))
	}
	pops[0].Commands = append(pops[0].Commands, fmt.Sprintf("service add web --listen :%d --mode tcp --http=1.1 --affinity-ttl 0", f.port))
	return pops
}

func (f *farm) startHAProxies(algorithm string, all []*hosts.Host) (err error) {
	text := fmt.Sprintf("global\n nbthread 2\n maxconn 4000\n stats socket ipv4@:%d level admin\n stats timeout 1h\n"+
		"listen web\n mode http\n option abortonclose\n"+
		" timeout connect 2s\n timeout client 1h\n timeout server 1h\n bind :%d\n balance %s\n", f.apiPort, f.port, algorithm)
	direct, last := text, all[len(all)-1]
	for i, addr := range f.addrs {
		direct += fmt.Sprintf(" server web-%d %s maxconn %d\n", i, addr, f.limit)
	}
	for _, h := range all {
		config, own := filepath.Join(f.Dir, h.Addr+".cfg"), direct
		if f.chained && h != last {
			own = text + fmt.Sprintf(" server last %s:%d\n", last.Addr, f.port)
		}
		err = errors.Join(err, os.WriteFile(config, []byte(own), 0o600), f.Start(h, exec.Command("haproxy", "-db", "-f", config)))
	}
	return err
}

// server works on a request for the time that it names. Requests queue for the workers.
type server struct {
	first   bool
	workers chan struct{}
}

func newServers() (all []http.Handler) {
	for i := range servers {
		all = append(all, server{first: i == 0, workers: make(chan struct{}, serverWorkers)})
	}
	return all
}

func (s server) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	length, _ := time.ParseDuration(r.FormValue("length")) // health checks name none
	if s.first && r.FormValue("slow") == "true" {
		length *= 10
	}
	select {
	case s.workers <- struct{}{}:
		time.Sleep(length)
		<-s.workers
	case <-r.Context().Done():
	}
}

// serveOnAll makes the server equally near to all hosts.
func serveOnAll(all []*hosts.Host, addr string, s http.Handler) (err error) {
	for _, h := range all {
		err = errors.Join(err, h.Do(func() error {
			ln, err := net.Listen("tcp", addr)
			if err == nil {
				go http.Serve(ln, s)
			}
			return err
		}))
	}
	return err
}

func dialFrom(h *hosts.Host, addr string) (c net.Conn, err error) {
	err = h.Do(func() error { c, err = net.Dial("tcp", addr); return err })
	return c, err
}

func clientOn(h *hosts.Host) *http.Client {
	dial := func(_ context.Context, _, addr string) (net.Conn, error) { return dialFrom(h, addr) }
	return &http.Client{Timeout: answerTimeout, Transport: &http.Transport{DialContext: dial, MaxIdleConnsPerHost: 1000}}
}

func (f *farm) get(proxy int, query string) error {
	req, err := http.NewRequest(http.MethodGet, fmt.Sprintf("http://127.0.0.1:%d/?%s", f.port, query), nil)
	if err != nil {
		return err
	}
	return do(f.clients[proxy], req)
}

// do sends a request, and returns an error unless its status is 200.
func do(client *http.Client, req *http.Request) error {
	res, err := client.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if res.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", res.Status, strings.TrimSpace(string(text)))
	}
	return err
}

// measure sends a request, and records its time if it counts.
func (f *farm) measure(proxy int, query string, counts bool) {
	began := time.Now()
	err := f.get(proxy, query)
	took := time.Since(began)
	if err != nil {
		took = answerTimeout
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if counts {
		f.times = append(f.times, took)
	}
}

func (f *farm) takeP99() int64 {
	times := slices.Sorted(slices.Values(f.times))
	f.times = nil
	return times[len(times)*99/100].Milliseconds()
}

// play sends the requests to all farms, and returns when they are answered.
func (t traffic) play(ctx context.Context, farms []*farm) {
	var requests sync.WaitGroup
	defer requests.Wait()
	began, nextBurst := time.Now(), burstEvery
	for at := time.Duration(0); at < balanceWarmUp+balanceWindow && ctx.Err() == nil; at += t.pause() {
		time.Sleep(time.Until(began.Add(at)))
		n, counts := 1, at >= balanceWarmUp
		if at >= nextBurst {
			n, nextBurst = 1+t.burst, nextBurst+burstEvery
		}
		for range n {
			proxy, query := t.request()
			for _, f := range farms {
				requests.Go(func() { f.measure(proxy, query, counts) })
			}
		}
	}
}

// pause returns a random time until the next request.
func (t traffic) pause() time.Duration {
	speed := float64(servers)
	if t.slowServer {
		speed -= 0.9
	}
	return time.Duration(rand.ExpFloat64() * float64(meanRequest) / (t.load * speed * serverWorkers))
}

// request returns a random request of 5 to 200 ms, and the proxy that gets it.
func (t traffic) request() (proxy int, query string) {
	proxy = rand.IntN(3)
	if t.busyProxy && rand.Float64() < 0.7 { // and a third of the others
		proxy = 0
	}
	return proxy, fmt.Sprintf("length=%.1fms&slow=%t", 5*math.Pow(40, rand.Float64()), t.slowServer)
}
