//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
)

const (
	httpPort, tcpPort, backendPort = 8000, 8001, 9000

	work = 200 * time.Millisecond // of each client
)

// modes are the services of a site. Both lead to the same backends.
var modes = []struct {
	name string
	port int
}{{"http", httpPort}, {"tcp", tcpPort}}

// site is a proxy and two backends, each on a host of its own.
type site struct {
	row       row
	target    target
	apart     time.Duration
	edgeproxy string

	hosts     []*hosts.Host // that of the clients, and then those of the backends
	lines     []*hosts.Line // of the first backend
	backends  []*backend
	processes hosts.Group
	runs      runCounter
	err       error // of the end of a fault
}

// start returns when both services respond. The caller must stop the site, even if there is an error.
func (s *site) start(ctx context.Context, dir string) (err error) {
	if s.processes.Dir, err = os.MkdirTemp(dir, s.target.name); err != nil {
		return err
	}
	for _, step := range []func() error{s.makeHosts, s.startBackends, func() error { return s.startProxies(ctx) }} {
		if err := step(); err != nil {
			return err
		}
	}
	responds := func(k kind) error {
		return hosts.Retry(ctx, func() error { return s.send(ctx, client{kind: k, visitor: net.IPv4(127, 0, 0, 1)}).err })
	}
	return errors.Join(responds(get), responds(tcp))
}

func (s *site) makeHosts() error {
	for i := range 3 {
		host, err := hosts.New(fmt.Sprint("192.0.2.", 1+i))
		if err != nil {
			return err
		}
		for j, earlier := range s.hosts {
			near, errNear := earlier.AddInterface(fmt.Sprint("to", i), host.Addr, "cubic")
			far, errFar := host.AddInterface(fmt.Sprint("to", j), earlier.Addr, "cubic")
			if err := cmp.Or(errNear, errFar); err != nil {
				return err
			}
			if line := hosts.NewLine(near, far, s.quality(0)); i == 1 || j == 1 {
				s.lines = append(s.lines, line)
			}
		}
		s.hosts = append(s.hosts, host)
	}
	return nil
}

func (s *site) quality(lossPercent float64) hosts.Quality {
	return hosts.Quality{RoundTrip: s.apart, Mbit: 1000, LossPercent: lossPercent}
}

func (s *site) setLoss(percent float64) {
	for _, line := range s.lines {
		line.Set(s.quality(percent))
	}
}

func (s *site) startBackends() error {
	for _, host := range s.hosts[1:] {
		ip := host.Addr
		if s.row.isCarried {
			ip = "127.0.0.1"
		}
		b := &backend{host: host, addr: fmt.Sprint(ip, ":", backendPort), runs: &s.runs}
		if err := b.start(); err != nil {
			return err
		}
		s.backends = append(s.backends, b)
	}
	return nil
}

func (s *site) proxyHosts() []*hosts.Host {
	if s.row.isCarried {
		return s.hosts
	}
	return s.hosts[:1]
}

func (s *site) startProxies(ctx context.Context) error {
	if !s.target.isHAProxy {
		return s.processes.StartMesh(ctx, s.edgeproxy, "", s.pops())
	}
	for i, host := range s.proxyHosts() {
		path := filepath.Join(s.processes.Dir, fmt.Sprint(i, ".cfg"))
		if err := os.WriteFile(path, []byte(s.haproxyConfig(i)), 0o600); err != nil {
			return err
		}
		if err := s.processes.Start(host, exec.Command("haproxy", "-db", "-f", path)); err != nil {
			return err
		}
	}
	return nil
}

// stop returns an error if a proxy has ended by itself, or a backend could not start again.
func (s *site) stop() error {
	for _, b := range s.backends {
		b.stop()
	}
	return errors.Join(s.err, s.processes.Stop())
}

// backend is an app that names its host in each response.
type backend struct {
	host   *hosts.Host
	addr   string
	runs   *runCounter
	server *http.Server
	frozen sync.RWMutex // locked while the app does not respond
}

func (b *backend) start() error {
	b.server = &http.Server{Handler: b}
	return b.host.Do(func() error {
		ln, err := net.Listen("tcp", b.addr)
		if err == nil {
			go b.server.Serve(ln)
		}
		return err
	})
}

func (b *backend) stop() { b.server.Close() }

func (b *backend) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if id := r.FormValue("id"); id != "" { // otherwise it is a check
		b.runs.add(id, 1)
		time.Sleep(work)
	}
	b.frozen.RLock()
	defer b.frozen.RUnlock()
	w.Header().Set("Backend", b.host.Addr)
}

// runCounter counts how often each request has reached a backend.
type runCounter struct {
	mu   sync.Mutex
	byID map[string]int
}

// add returns the new count.
func (c *runCounter) add(id string, n int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byID == nil {
		c.byID = map[string]int{}
	}
	c.byID[id] += n
	return c.byID[id]
}
