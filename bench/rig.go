//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/child"
)

const (
	launchLimit = 15 * time.Second                   // from exec to the first reply
	askGrace    = 2*progressTimeout + 10*time.Second // limit for an answer, in addition to the job's own time
	dialPause   = 250 * time.Microsecond             // between attempts to connect to a target that is starting
)

// rig has all processes of a run: the helpers and the proxies.
type rig struct {
	cfg        config
	dir        string
	progress   io.Writer
	load       *child.Helper
	backend    *child.Helper
	tlsLoad    *child.Helper  // nil without measures of TLS
	webApp     *child.Helper  // nil without measures of HTTPS
	fpm        *child.Process // nil without measures of PHP
	webAppAddr netip.AddrPort
	ports      *ports
	running    []*instance
}

// instance is one running target.
type instance struct {
	*target
	addrs      []netip.AddrPort // where clients connect
	proc       *child.Process   // nil for direct
	acceptTime time.Duration    // from exec to the first accepted connection
	replyTime  time.Duration    // from exec to the first reply
}

func (in *instance) pids() []int {
	if in.proc == nil {
		return nil
	}
	return in.proc.PIDs()
}

func newRig(cfg config, dir string, progress io.Writer) (*rig, error) {
	free, err := newPorts()
	if err != nil {
		return nil, err
	}
	r := &rig{cfg: cfg, dir: dir, progress: progress, ports: free}
	if r.load, err = startHelper(roleLoad, dir); err != nil {
		return nil, err
	}
	if r.backend, err = startHelper(roleBackend, dir); err != nil {
		_ = r.load.Stop()
		return nil, err
	}
	return r, nil
}

func startHelper(role, dir string) (*child.Helper, error) {
	return child.StartHelper(role, filepath.Join(dir, role+".log"), []string{helperEnv})
}

// close ends all children that still run.
func (r *rig) close() {
	for _, in := range r.running {
		_ = in.proc.Stop()
	}
	_ = r.load.Stop()
	_ = r.backend.Stop()
	if r.tlsLoad != nil {
		_ = r.tlsLoad.Stop()
	}
	if r.fpm != nil {
		_ = r.fpm.Stop()
	}
	if r.webApp != nil {
		_ = r.webApp.Stop()
	}
}

// placeBackends gives every target its addresses and has the backend process listen on them.
func (r *rig) placeBackends(ctx context.Context, targets []*target) error {
	port, err := r.ports.take()
	if err != nil {
		return err
	}
	job := backendJob{Workers: workerCount()}
	for i, t := range targets {
		t.setAddrs(i, port)
		job.Addrs = append(job.Addrs, t.backends...)
	}
	var reply backendReply
	if err := r.backend.Ask(ctx, askGrace, job, &reply); err != nil {
		return err
	}
	if reply.Err != "" {
		return errors.New(reply.Err)
	}
	return nil
}

// launch starts a target and waits for its first reply. The process works in a directory for this target and the name as,
// where it finds the files of an earlier process with the same name. For direct, launch starts nothing.
func (r *rig) launch(ctx context.Context, t *target, as string) (*instance, error) {
	if t.command == nil {
		return &instance{target: t, addrs: t.backends}, nil
	}
	dir := filepath.Join(r.dir, t.name+"-"+as)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	port, err := r.ports.take()
	if err != nil {
		return nil, err
	}
	listen := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), port)
	cmd, err := t.command(ctx, dir, listen, t.backends, r.ports)
	if err != nil {
		return nil, err
	}
	cmd.Dir = dir
	in := &instance{target: t, addrs: []netip.AddrPort{listen}}
	begin := time.Now()
	if in.proc, err = child.Start(t.name, cmd, filepath.Join(dir, "output.log")); err != nil {
		return nil, err
	}
	r.running = append(r.running, in)
	if err := in.awaitReply(ctx, begin); err != nil {
		_ = r.halt(in) // the error below has its output
		return nil, fmt.Errorf("%s on %s: %w\n%s", t.name, listen, err, in.proc.Output())
	}
	return in, nil
}

// halt ends the process of an instance. It returns an error if the process had ended by itself.
func (r *rig) halt(in *instance) error {
	if in.proc == nil {
		return nil
	}
	r.running = slices.DeleteFunc(r.running, func(o *instance) bool { return o == in })
	return in.proc.Stop()
}

// awaitReply connects to the target until a request is answered. It sets accept and reply, which count from begin.
func (in *instance) awaitReply(ctx context.Context, begin time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, launchLimit)
	defer cancel()
	dialer := &net.Dialer{}
	last := errors.New("not tried yet")
	for {
		c, err := dialer.DialContext(ctx, "tcp", in.addrs[0].String())
		if err == nil {
			if in.acceptTime == 0 {
				in.acceptTime = time.Since(begin)
			}
			err = in.exchange(ctx, c)
		}
		if err == nil {
			in.replyTime = time.Since(begin)
			return nil
		}
		if ctx.Err() == nil {
			last = err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("no reply within %s: %w", launchLimit, last)
		case <-in.proc.Done():
			return fmt.Errorf("ended at start: %w", in.proc.Err())
		case <-time.After(dialPause):
		}
	}
}

// exchange sends one request over c, waits for the reply and closes c.
func (t *target) exchange(ctx context.Context, c net.Conn) error {
	defer c.Close()
	switch t.layer {
	case layerHTTPS, layerSite, layerCache, layerToSocket, layerToTLS, layerPHP, layerLogin, layerPair:
		return getPage(ctx, c, 1)
	case layerTLS:
		return echoByTLS(ctx, c)
	}
	return echo(c, time.Second)
}

// runJob has the load generator do a job on an instance. It returns an error if the instance has ended.
func (r *rig) runJob(ctx context.Context, in *instance, j loadJob) (loadResult, error) {
	if j.Addrs == nil {
		j.Addrs, j.Sources = in.addrs, in.sources
	}
	j.Workers = workerCount()
	j.PIDs = map[string][]int{groupBackend: r.backend.PIDs()}
	if pids := in.pids(); pids != nil {
		j.PIDs[groupProxy] = pids
	}
	load := r.load
	if j.TLS = in.layer == layerTLS; j.TLS {
		load = r.tlsLoad
	}
	var res loadResult
	if err := load.Ask(ctx, j.Warm+j.Window+askGrace, j, &res); err != nil {
		return res, err
	}
	if in.proc != nil && in.proc.Ended() {
		return res, r.halt(in)
	}
	if res.Err != "" {
		return res, errors.New(res.Err)
	}
	return res, nil
}

// ports hands out TCP ports below or above the range that the kernel uses for outgoing connections. Otherwise such a
// connection could take a port before its listener does.
type ports struct{ low, next, high int }

func newPorts() (*ports, error) {
	b, err := os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range")
	if err != nil {
		return nil, err
	}
	var from, to int
	if _, err := fmt.Sscan(string(b), &from, &to); err != nil {
		return nil, fmt.Errorf("ip_local_port_range %q: %w", b, err)
	}
	p := &ports{low: 10000, high: from}
	if from < 12000 {
		p.low, p.high = to+1, 65536
	}
	if p.high <= p.low {
		return nil, fmt.Errorf("net.ipv4.ip_local_port_range %d–%d leaves no ports to listen on", from, to)
	}
	p.next = p.low + rand.IntN(p.high-p.low)
	return p, nil
}

// take returns a port that is free on every local address. It returns a port again only after all others.
func (p *ports) take() (uint16, error) {
	var last error
	for range p.high - p.low {
		port := p.next
		if p.next++; p.next == p.high {
			p.next = p.low
		}
		ln, err := net.Listen("tcp4", fmt.Sprintf("0.0.0.0:%d", port))
		if err == nil {
			return uint16(port), ln.Close()
		}
		last = err
	}
	return 0, fmt.Errorf("find a free port: %w", last)
}
