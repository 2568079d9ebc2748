//go:build linux

package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

const (
	apiAddr      = "127.0.0.1:8180" // of each POP, on its host
	queueTimeout = time.Minute

	// keepAlive is the time for which a POP pools an idle connection. The peer counts that connection as use, so its own
	// idle time is that much shorter.
	keepAlive = time.Second
)

// The indexes of regions.
const (
	eu = iota
	us
	ap
)

// regions are in a star: the round trip between two is the sum of their distances.
var regions = []struct {
	name     string
	distance time.Duration
}{eu: {"eu", 40 * time.Millisecond}, us: {"us", 40 * time.Millisecond}, ap: {"ap", 110 * time.Millisecond}}

// A target is a way to start and stop workers.
type target string

const (
	peer  target = "proxyd"
	agent target = "edgeproxy"
)

// app is the workers of one target for one trace, and what has happened to its jobs.
type app struct {
	trace    trace
	target   target
	port     int // of its service, at each POP
	workers  []*worker
	outcomes []outcome
	awake    int // workers that still ran at the end
}

func (a *app) name() string { return fmt.Sprint(a.target, "-", a.trace.name) }

// world is the regions with their POPs, and all apps.
type world struct {
	cfg       config
	token     string
	apps      []*app
	hosts     []*hosts.Host // of each region
	processes hosts.Group
	following errgroup.Group // a goroutine for each worker
}

func newWorld(cfg config, dir string) *world {
	w := &world{cfg: cfg, token: rand.Text(), processes: hosts.Group{Dir: dir}}
	for _, t := range cfg.traces {
		w.apps = append(w.apps, &app{trace: t, target: peer, port: hosts.NewPort()}, &app{trace: t, target: agent, port: hosts.NewPort()})
	}
	return w
}

// start returns when all POPs know all workers, and these sleep. Even if there is an error, end ctx and then call stop.
func (w *world) start(ctx context.Context) error {
	if err := w.makeHosts(); err != nil {
		return err
	}
	w.makeWorkers()
	if err := w.processes.StartMesh(ctx, w.cfg.edgeproxy, "", w.pops()); err != nil {
		return err
	}
	for _, a := range w.apps {
		for _, worker := range a.workers {
			if err := w.follow(ctx, a, worker); err != nil {
				return err
			}
		}
	}
	for _, host := range w.hosts {
		if err := hosts.Retry(ctx, func() error { return w.checkListed(host) }); err != nil {
			return err
		}
	}
	hosts.Sleep(ctx, w.cfg.warmUp)
	return nil
}

// stop returns an error if a process has ended by itself, or a worker could not start.
func (w *world) stop() error { return errors.Join(w.processes.Stop(), w.following.Wait()) }

func (w *world) makeHosts() error {
	for i, region := range regions {
		host, err := hosts.New(fmt.Sprint("192.0.2.", 1+i))
		if err != nil {
			return err
		}
		for j, earlier := range w.hosts {
			endA, errA := earlier.AddInterface(fmt.Sprint("to", i), host.Addr, "cubic")
			endB, errB := host.AddInterface(fmt.Sprint("to", j), earlier.Addr, "cubic")
			if err := cmp.Or(errA, errB); err != nil {
				return err
			}
			hosts.NewLine(endA, endB, hosts.Quality{RoundTrip: region.distance + regions[j].distance, Mbit: 1000})
		}
		w.hosts = append(w.hosts, host)
	}
	return nil
}

// makeWorkers gives each app a worker in each region. Sleepers start in the order of their names, so the farthest is first.
func (w *world) makeWorkers() {
	for _, a := range w.apps {
		for i, host := range w.hosts {
			a.workers = append(a.workers, &worker{
				name: a.name() + "-" + regions[i].name, region: i, host: host,
				addr: fmt.Sprint(host.Addr, ":", hosts.NewPort()), loadTime: w.cfg.loadTime,
			})
		}
	}
}

func (w *world) pops() (pops []hosts.POP) {
	for i, host := range w.hosts {
		pops = append(pops, hosts.POP{Name: regions[i].name, Host: host, Commands: []string{"healthcheck"}, Settings: []string{
			"REGION=" + regions[i].name, "CERT_DIR=", "API_ADDR=" + apiAddr, "API_TOKEN=" + w.token,
		}})
	}
	for _, a := range w.apps {
		pops[0].Commands = append(pops[0].Commands, a.commands()...)
	}
	return pops
}

// commands returns those that add the app's service, and the peer's backends. A health check would wake these.
func (a *app) commands() []string {
	service := fmt.Sprintf("service add %s --listen :%d --mode tcp --http --affinity-ttl 0 --queue-timeout %s --keep-alive %s",
		a.name(), a.port, queueTimeout, keepAlive)
	if a.trace.situation != near {
		service += " --hard 1"
	}
	commands := []string{service}
	if a.target == peer {
		for _, worker := range a.workers {
			commands = append(commands, fmt.Sprintf("backend add %s --app %s --region %s --pop= --addr %s --health-check off",
				worker.name, a.name(), regions[worker.region].name, worker.addr))
		}
	}
	return commands
}

// follow lets the app's target start and stop a worker, until ctx ends.
func (w *world) follow(ctx context.Context, a *app, worker *worker) error {
	if a.target == peer {
		w.runBeside(ctx, worker, func() error { return worker.followSocket(ctx, w.cfg.idleTime-keepAlive) })
		return nil
	}
	pipe := filepath.Join(w.processes.Dir, worker.name+".pipe")
	if err := unix.Mkfifo(pipe, 0o600); err != nil {
		return err
	}
	w.runBeside(ctx, worker, func() error { return worker.followAgent(ctx, pipe) })
	// With <>, a command does not wait for a reader, so none outlasts the benchmark.
	cmd := w.command("agent", "--id", worker.name, "--app", a.name(), "--addr", worker.addr, "--pop", apiAddr,
		"--start", `echo start 1<>"$PIPE"`, "--stop", `echo stop 1<>"$PIPE"`, "--sleep-after", w.cfg.idleTime.String())
	cmd.Env = append(cmd.Env, "PIPE="+pipe)
	return w.processes.Start(worker.host, cmd)
}

// runBeside runs a worker's goroutine, and then stops the worker. An error after the end of ctx does not count.
func (w *world) runBeside(ctx context.Context, worker *worker, follow func() error) {
	w.following.Go(func() error {
		defer worker.stop()
		if err := follow(); err != nil && ctx.Err() == nil {
			return fmt.Errorf("worker %s: %w", worker.name, err)
		}
		return nil
	})
}

// checkListed returns an error unless the POP on a host has the rows of all workers.
func (w *world) checkListed(host *hosts.Host) error {
	var list []byte
	err := host.Do(func() (err error) {
		list, err = w.command("backend", "list", "--json", "--api", apiAddr).CombinedOutput()
		return err
	})
	if err != nil {
		return fmt.Errorf("cannot list the backends at %s: %w: %s", host.Addr, err, list)
	}
	for _, a := range w.apps {
		for _, worker := range a.workers {
			if !bytes.Contains(list, []byte(worker.name)) {
				return fmt.Errorf("the POP at %s does not list the backend %s", host.Addr, worker.name)
			}
		}
	}
	return nil
}

// command returns a command of edgeproxy that has the POPs' token.
func (w *world) command(args ...string) *exec.Cmd {
	cmd := exec.Command(w.cfg.edgeproxy, args...)
	cmd.Env = []string{"EDGEPROXY_API_TOKEN=" + w.token}
	return cmd
}
