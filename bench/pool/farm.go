//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
)

const (
	clientTimeout = 2 * queueSeconds * time.Second
	cutTimeout    = 10 * time.Second // replaces it if there is a cut, which a client must not simply outlast
	sidePeriod    = 3 * time.Second  // each side app gets a request at each POP in this time
	busyHeader    = "Was-Busy"       // in a response: the request has queued at the backend
)

// The ports of the first proxy and backend. The others have the next ones.
const (
	proxyPort   = 8000
	spillPort   = 8100 // for the requests of other HAProxies
	pairPort    = 8200 // of the second POP on a host
	backendPort = 9000
	sidePort    = 7000 // of the first side app, at each POP
)

// farm is the proxies and backends of one target, in network namespaces of their own.
type farm struct {
	setup     setup
	target    target
	edgeproxy string // the program, if the target is a mesh
	network   *network
	processes hosts.Group
	listeners []net.Listener
}

// start returns when each proxy serves. The caller must stop the farm, even if there is an error.
func (f *farm) start(ctx context.Context, dir string) (err error) {
	if f.network, err = newNetwork(f.setup); err != nil {
		return err
	}
	if f.processes.Dir, err = os.MkdirTemp(dir, f.target.name); err != nil {
		return err
	}
	if err := f.startBackends(); err != nil {
		return err
	}
	if err := f.startProxies(ctx); err != nil {
		return err
	}
	for i := range f.setup.proxies {
		client := f.newClient(i, netip.MustParseAddr(f.setup.hostAddr(i)))
		defer client.CloseIdleConnections()
		for _, port := range f.target.ports() {
			if err := hosts.Retry(ctx, func() error { return f.send(ctx, client, f.setup.addr(port, i), 0).err }); err != nil {
				return err
			}
		}
	}
	return nil
}

func (f *farm) startBackends() error {
	for i := range f.setup.backends {
		var ln net.Listener
		err := f.network.hosts[f.setup.owner(i)].Do(func() (err error) { ln, err = net.Listen("tcp", f.setup.backendAddr(i)); return err })
		if err != nil {
			return err
		}
		f.listeners = append(f.listeners, ln)
		go http.Serve(ln, newBackend(f.setup.workers))
	}
	return nil
}

func (f *farm) startProxies(ctx context.Context) error {
	if f.target.isMesh() {
		return f.processes.StartMesh(ctx, f.edgeproxy, "", f.target.pops(f.setup, f.network.hosts))
	}
	for i, host := range f.network.hosts {
		path := filepath.Join(f.processes.Dir, fmt.Sprint(i, ".cfg"))
		if err := os.WriteFile(path, []byte(f.target.haproxyConfig(f.setup, i)), 0o600); err != nil {
			return err
		}
		if err := f.processes.Start(host, exec.Command("haproxy", "-db", "-f", path)); err != nil {
			return err
		}
	}
	return nil
}

// stop returns an error if a proxy has ended by itself.
func (f *farm) stop() error {
	for _, ln := range f.listeners {
		ln.Close()
	}
	return f.processes.Stop()
}

// backend has workers, which sleep for the time that a request names. Further requests queue for them.
type backend struct{ worker chan struct{} }

func newBackend(workers int) backend { return backend{worker: make(chan struct{}, workers)} }

func (b backend) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	work, err := time.ParseDuration(r.FormValue("work"))
	if err != nil || work == 0 { // a POP's own check, or a request for a side app
		return
	}
	select {
	case b.worker <- struct{}{}:
	default:
		w.Header().Set(busyHeader, "1")
		b.worker <- struct{}{}
	}
	time.Sleep(work)
	<-b.worker
}

// outcome is what happened to one request.
type outcome struct {
	wait    time.Duration // its whole time, less its work if it succeeded
	lag     time.Duration // by which the client sent it too late
	wasBusy bool          // all workers of its backend had another request
	isAtCut bool          // it was sent in the first half of a cut
	err     error
}

// play sends each request at its time after start, and returns when all have ended.
func (f *farm) play(ctx context.Context, trace []request, start time.Time) []outcome {
	outcomes, clients := make([]outcome, len(trace)), map[netip.Addr]*http.Client{}
	var sending sync.WaitGroup
	cutFrom, cutTo := f.setup.cutTimes()
	if f.setup.hasCut {
		sending.Go(func() { f.network.cutFirst(ctx, start.Add(cutFrom), start.Add(cutTo)) })
	}
	for proxy := 0; proxy < f.setup.proxies && f.setup.sideApps > 0 && f.target.isMesh(); proxy++ {
		sending.Go(func() { f.playSideApps(ctx, proxy, start.Add(f.setup.window)) })
	}
	for i, r := range trace {
		client := clients[r.visitor]
		if client == nil {
			client = f.newClient(r.proxy, r.visitor)
			defer client.CloseIdleConnections()
			clients[r.visitor] = client
		}
		hosts.Sleep(ctx, r.at-time.Since(start))
		sending.Go(func() {
			lag := time.Since(start) - r.at
			outcomes[i] = f.send(ctx, client, f.target.addrFor(f.setup, r), r.work)
			outcomes[i].lag = lag
			outcomes[i].isAtCut = f.setup.hasCut && cutFrom <= r.at && r.at < (cutFrom+cutTo)/2
		})
	}
	sending.Wait()
	return outcomes
}

// playSideApps sends requests to the side apps at one POP, in turn.
func (f *farm) playSideApps(ctx context.Context, proxy int, until time.Time) {
	client := f.newClient(proxy, netip.MustParseAddr(f.setup.hostAddr(proxy)))
	defer client.CloseIdleConnections()
	for i := 0; time.Now().Before(until) && ctx.Err() == nil; i++ {
		if err := f.send(ctx, client, fmt.Sprint(f.setup.hostAddr(proxy), ":", sidePort+i%f.setup.sideApps), 0).err; err != nil && ctx.Err() == nil {
			fmt.Fprintf(os.Stderr, "%s: a request for a side app has failed: %v\n", f.target.name, err)
		}
		hosts.Sleep(ctx, sidePeriod/time.Duration(f.setup.sideApps))
	}
}

// newClient returns a client on the host of a proxy, with a visitor's address. It closes idle connections before a proxy does.
func (f *farm) newClient(proxy int, visitor netip.Addr) *http.Client {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: visitor.AsSlice()}}
	dial := func(ctx context.Context, network, addr string) (c net.Conn, err error) {
		err = f.network.hosts[proxy].Do(func() error { c, err = dialer.DialContext(ctx, network, addr); return err })
		return c, err
	}
	timeout := clientTimeout
	if f.setup.hasCut {
		timeout = cutTimeout
	}
	return &http.Client{Timeout: timeout, Transport: &http.Transport{DialContext: dial, IdleConnTimeout: 30 * time.Second}}
}

// send makes one request. Most targets get a POST, so that neither the client nor a proxy repeats it.
func (f *farm) send(ctx context.Context, client *http.Client, addr string, work time.Duration) outcome {
	url := fmt.Sprintf("http://%s/?work=%s", addr, work)
	req, err := http.NewRequestWithContext(ctx, f.target.method(), url, nil)
	if err != nil {
		return outcome{err: err}
	}
	began := time.Now()
	res, err := client.Do(req)
	took := time.Since(began)
	if err != nil {
		return outcome{wait: took, err: err}
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return outcome{wait: took, err: errors.New(res.Status)}
	}
	return outcome{wait: took - work, wasBusy: res.Header.Get(busyHeader) != ""}
}
