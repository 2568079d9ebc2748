//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/child"
	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
)

// Ports of each target, at its own address.
const (
	sitePort = ":4443"
	apiPort  = ":8180" // a peer has its metrics there
)

// round is one part at one size.
type round struct {
	cfg     config
	host    *hosts.Host
	results *table
	part    string
	size    int
	dir     string
	targets []*target

	hasBridge bool // each target gets a network namespace of its own, which is connected to a bridge of host
}

// wants reports whether a row is measured.
func (r *round) wants(name string) bool {
	return name != "" && r.cfg.only.MatchString(r.part+": "+name)
}

func (r *round) record(name, unit string, t *target, value float64) {
	if r.wants(name) {
		r.results.add(r.part+": "+name, unit, r.size, t.name, value)
	}
}

func (r *round) certDir() string { return filepath.Join(r.dir, "certs") }

// dial connects from inside the namespace.
func (r *round) dial(ctx context.Context, _, addr string) (conn net.Conn, err error) {
	err = r.host.Do(func() error {
		conn, err = new(net.Dialer).DialContext(ctx, "tcp", addr)
		return err
	})
	return conn, err
}

// target is a proxy with an address and a directory of its own.
type target struct {
	hosts.Group
	name, ip string
	round    *round
	host     *hosts.Host
	cmd      *exec.Cmd // of the last start

	// A POP has these too.
	program    string
	env        []string
	commandCPU time.Duration // of all its commands so far
}

func (r *round) newTarget(name string) (*target, error) {
	t := &target{name: name, ip: fmt.Sprintf("127.8.0.%d", len(r.targets)+1), round: r, host: r.host}
	if r.hasBridge {
		if err := t.moveToOwnHost(len(r.targets) + 1); err != nil {
			return t, err
		}
	}
	t.Dir = filepath.Join(r.dir, t.ip)
	r.targets = append(r.targets, t)
	return t, os.MkdirAll(t.Dir, 0o700)
}

// start starts the proxy, and waits until it responds at this path of its apiPort.
func (t *target) start(ctx context.Context, cmd *exec.Cmd, path string) error {
	t.cmd, cmd.Dir = cmd, t.Dir
	if err := t.Start(t.host, cmd); err != nil {
		return err
	}
	if err := hosts.Retry(ctx, func() error { _, err := t.get(ctx, path); return err }); err != nil {
		return fmt.Errorf("%w\n%s", err, t.Processes[0].Output())
	}
	return nil
}

// restart ends the proxy and starts it again. Its CPU time begins anew.
func (t *target) restart(ctx context.Context, path string) error {
	if err := t.Processes[0].Stop(); err != nil {
		return err
	}
	t.Processes, t.commandCPU = nil, 0
	return t.start(ctx, &exec.Cmd{Path: t.cmd.Path, Args: t.cmd.Args, Env: t.cmd.Env}, path)
}

func (r *round) stopAll() (err error) {
	for _, t := range r.targets {
		err = errors.Join(err, t.Stop())
	}
	r.targets = nil
	return errors.Join(err, os.RemoveAll(r.dir))
}

// cpu returns the CPU time of the proxy and of its commands.
func (t *target) cpu() time.Duration {
	sum := t.commandCPU
	for _, pid := range t.Processes[0].PIDs() {
		spent, _ := child.CPUTime(pid) // stopAll reports a process that has ended
		sum += spent
	}
	return sum
}

// memory returns the kilobytes that the proxy has beside its program and its files.
func (t *target) memory() (sum float64) {
	for _, pid := range t.Processes[0].PIDs() {
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/smaps_rollup", pid))
		_, value, _ := strings.Cut(string(text), "\nPss_Anon:")
		var kilobytes float64
		_, _ = fmt.Sscan(value, &kilobytes) // stopAll reports a process that has ended
		sum += kilobytes
	}
	return sum
}

// settle waits for the work that follows a command: until the proxy uses less than a tenth of a core, or for 10 s.
func (t *target) settle(ctx context.Context) {
	const window = 30 * time.Millisecond
	for end := time.Now().Add(10 * time.Second); time.Now().Before(end); {
		began := t.cpu()
		hosts.Sleep(ctx, window)
		if t.cpu()-began < window/10 {
			return
		}
	}
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1e3 }
