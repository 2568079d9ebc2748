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
	proxies  = 4
	backends = 8

	clientTimeout = 2 * queueSeconds * time.Second
	busyHeader    = "Was-Busy" // in a response: the request has queued at the backend
)

// The ports of the first proxy and backend. The others have the next ones.
const (
	proxyPort   = 8000
	spillPort   = 8100 // for the requests of other HAProxies
	backendPort = 9000
)

func loopback(port int) string { return fmt.Sprint("127.0.0.1:", port) }

// farm is the proxies and backends of one target, in a network namespace of their own.
type farm struct {
	target    target
	edgeproxy string // the program, if the target is a mesh
	host      *hosts.Host
	processes hosts.Group
	listeners []net.Listener
}

// start returns when each proxy serves. The caller must stop the farm, even if there is an error.
func (f *farm) start(ctx context.Context, dir string) (err error) {
	if f.host, err = hosts.New("127.0.0.1"); err != nil {
		return err
	}
	if f.processes.Dir, err = os.MkdirTemp(dir, f.target.name); err != nil {
		return err
	}
	if err := f.host.Do(f.startBackends); err != nil {
		return err
	}
	if err := f.startProxies(ctx); err != nil {
		return err
	}
	client := f.newClient(netip.MustParseAddr(f.host.Addr))
	defer client.CloseIdleConnections()
	for i := range proxies {
		if err := hosts.Retry(ctx, func() error { return send(ctx, client, request{proxy: i}).err }); err != nil {
			return err
		}
	}
	return nil
}

func (f *farm) startBackends() error {
	for i := range backends {
		ln, err := net.Listen("tcp", loopback(backendPort+i))
		if err != nil {
			return err
		}
		f.listeners = append(f.listeners, ln)
		go http.Serve(ln, newBackend())
	}
	return nil
}

func (f *farm) startProxies(ctx context.Context) error {
	if f.target.isMesh() {
		return f.processes.StartMesh(ctx, f.edgeproxy, "", f.target.pops(f.host))
	}
	for i := range proxies {
		path := filepath.Join(f.processes.Dir, fmt.Sprint(i, ".cfg"))
		if err := os.WriteFile(path, []byte(f.target.haproxyConfig(i)), 0o600); err != nil {
			return err
		}
		if err := f.processes.Start(f.host, exec.Command("haproxy", "-db", "-f", path)); err != nil {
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

// backend has one worker, which sleeps for the time that a request names. Further requests queue for it.
type backend struct{ worker chan struct{} }

func newBackend() backend { return backend{worker: make(chan struct{}, 1)} }

func (b backend) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	work, err := time.ParseDuration(r.FormValue("work"))
	if err != nil { // a POP's own check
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
	wasBusy bool          // its backend was working on another request
	err     error
}

// play sends each request at its time after start, and returns when all have ended.
func (f *farm) play(ctx context.Context, trace []request, start time.Time) []outcome {
	outcomes, clients := make([]outcome, len(trace)), map[netip.Addr]*http.Client{}
	var sending sync.WaitGroup
	for i, r := range trace {
		client := clients[r.visitor]
		if client == nil {
			client = f.newClient(r.visitor)
			defer client.CloseIdleConnections()
			clients[r.visitor] = client
		}
		hosts.Sleep(ctx, r.at-time.Since(start))
		sending.Go(func() {
			lag := time.Since(start) - r.at
			outcomes[i] = send(ctx, client, r)
			outcomes[i].lag = lag
		})
	}
	sending.Wait()
	return outcomes
}

// newClient returns a client with a visitor's address. It closes idle connections before a proxy does.
func (f *farm) newClient(visitor netip.Addr) *http.Client {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: visitor.AsSlice()}}
	dial := func(ctx context.Context, network, addr string) (c net.Conn, err error) {
		err = f.host.Do(func() error { c, err = dialer.DialContext(ctx, network, addr); return err })
		return c, err
	}
	return &http.Client{Timeout: clientTimeout, Transport: &http.Transport{DialContext: dial, IdleConnTimeout: 30 * time.Second}}
}

// send makes the request as a POST, so that neither the client nor a proxy repeats it.
func send(ctx context.Context, client *http.Client, r request) outcome {
	url := fmt.Sprintf("http://%s/?work=%s", loopback(proxyPort+r.proxy), r.work)
	post, err := http.NewRequestWithContext(ctx, http.MethodPost, url, nil)
	if err != nil {
		return outcome{err: err}
	}
	began := time.Now()
	res, err := client.Do(post)
	took := time.Since(began)
	if err != nil {
		return outcome{wait: took, err: err}
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return outcome{wait: took, err: errors.New(res.Status)}
	}
	return outcome{wait: took - r.work, wasBusy: res.Header.Get(busyHeader) != ""}
}
