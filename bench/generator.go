//go:build linux

package main

import (
	"fmt"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/child"
	"golang.org/x/sys/unix"
)

// Kinds of jobs for the load generator.
const (
	jobConnect = "connect" // connections one after the other: connect, request, reply, close
	jobRequest = "request" // requests one after the other on connections that stay
	jobStream  = "stream"  // receive the backend's stream
	jobLatency = "latency" // one request at a time, in turns over all addresses
	jobHold    = "hold"    // open connections, exchange one request on each and keep them
	jobRelease = "release" // close the connections that jobHold has kept
)

// Groups of processes in loadJob.PIDs.
const (
	groupProxy   = "proxy"
	groupBackend = "backend"
)

// loadJob is a job for the load generator.
type loadJob struct {
	Kind    string
	Addrs   []netip.AddrPort // to connect to, in turns
	Sources []netip.Addr     // to connect from, in turns
	Conns   int              // at a time; for jobHold: in total
	Workers int
	TLS     bool // for jobConnect, jobRequest and jobStream
	Resume  bool // with TLS: the clients resume a session
	Reset   bool // close with a reset (SO_LINGER 0) instead of a FIN
	Warm    time.Duration
	Window  time.Duration    // the time that is measured; for jobHold: the time limit
	PIDs    map[string][]int // processes whose CPU time in the window is measured, by group
}

// loadResult is the answer to a loadJob. Latencies are in ns.
type loadResult struct {
	Err    string // if set, the job failed and there are no results
	Ops    int64
	Bytes  int64
	Errors int64
	First  string // the first error
	Held   int    // connections held; for jobRelease: those that were still open
	Window time.Duration
	CPU    map[string]time.Duration // by group of PIDs, groupLoad and groupMachine
	P50    []float64                // a single value; for jobLatency one per address
	P99    []float64
	P999   []float64
}

// Phases of a job.
const (
	warming int32 = iota
	measuring
	ending
)

// progressTimeout is how much longer than requested a phase may last if there was no progress, for example on a busy machine.
const progressTimeout = 10 * time.Second

// jobState is the state of a job that the generator and its workers share.
type jobState struct {
	phase      atomic.Int32 // set only by the generator
	progressed atomic.Bool  // set by workers: there was progress in this phase
}

// recordProgress records that there was progress in the given phase. It does nothing if that phase is over.
func (c *jobState) recordProgress(phase int32) {
	if c.phase.Load() == phase && !c.progressed.Load() { // reading first avoids a write, which would take the cache line from other workers
		c.progressed.Store(true)
	}
}

// runPhase begins a phase, waits for d, and then until there was progress, but not longer than progressTimeout.
func (c *jobState) runPhase(phase int32, d time.Duration) {
	c.progressed.Store(false)
	c.phase.Store(phase)
	time.Sleep(d)
	for limit := time.Now().Add(progressTimeout); !c.progressed.Load() && time.Now().Before(limit); {
		time.Sleep(time.Millisecond)
	}
}

// tally has the counts of one worker.
type tally struct {
	ops, bytes, errors int64
	firstError         string
	hist               []*histogram
}

func (t *tally) countError(what string, err error) {
	t.errors++
	if t.firstError == "" {
		t.firstError = fmt.Sprintf("%s: %v", what, err)
	}
}

// worker generates load. Its run returns when the phase is ending.
type worker interface {
	run(*jobState)
	result() *tally
}

// generator does the jobs of the load process, one at a time.
type generator struct{ heldConns []int }

func (g *generator) do(j loadJob) loadResult {
	var res loadResult
	var err error
	switch j.Kind {
	case jobHold:
		res, err = g.hold(j)
	case jobRelease:
		res.Held = g.release()
	default:
		res, err = g.measure(j)
	}
	if err != nil {
		return loadResult{Err: err.Error()}
	}
	return res
}

func (g *generator) measure(j loadJob) (loadResult, error) {
	workers, err := newWorkers(j)
	if err != nil {
		return loadResult{}, err
	}
	var c jobState
	var wg sync.WaitGroup
	for _, w := range workers {
		wg.Go(func() { w.run(&c) })
	}
	c.runPhase(warming, j.Warm)
	before, err := cpuTimes(j.PIDs)
	start := time.Now()
	if err == nil {
		c.runPhase(measuring, j.Window)
	}
	window := time.Since(start)
	after, err2 := cpuTimes(j.PIDs)
	c.phase.Store(ending)
	wg.Wait()
	if err == nil {
		err = err2
	}
	if err != nil {
		return loadResult{}, err
	}
	res := sumResults(workers)
	res.Window = window
	res.CPU = make(map[string]time.Duration)
	for group := range after {
		res.CPU[group] = after[group] - before[group]
	}
	return res, nil
}

// newWorkers returns the workers for a job, with its connections divided among them.
func newWorkers(j loadJob) ([]worker, error) {
	if len(j.Addrs) == 0 || len(j.Sources) == 0 {
		return nil, fmt.Errorf("job %s without addresses", j.Kind)
	}
	if j.TLS {
		return newTLSClients(j)
	}
	if j.Kind == jobLatency {
		return []worker{newPinger(j)}, nil
	}
	var out []worker
	n := min(max(j.Workers, 1), j.Conns)
	for i := range n {
		part := j
		part.Conns = (j.Conns + n - 1 - i) / n
		w, err := newClients(part, i)
		if err != nil {
			return nil, err
		}
		out = append(out, w)
	}
	return out, nil
}

// sumResults returns the workers' results, added up.
func sumResults(workers []worker) loadResult {
	var res loadResult
	var hist []*histogram
	for _, w := range workers {
		t := w.result()
		res.Ops += t.ops
		res.Bytes += t.bytes
		res.Errors += t.errors
		if res.First == "" {
			res.First = t.firstError
		}
		for i, h := range t.hist {
			if i == len(hist) {
				hist = append(hist, new(histogram))
			}
			hist[i].merge(h)
		}
	}
	for _, h := range hist {
		res.P50 = append(res.P50, h.quantile(0.50))
		res.P99 = append(res.P99, h.quantile(0.99))
		res.P999 = append(res.P999, h.quantile(0.999))
	}
	return res
}

// hold opens connections and keeps them open until release.
func (g *generator) hold(j loadJob) (loadResult, error) {
	w, err := newClients(j, 0)
	if err != nil {
		return loadResult{}, err
	}
	w.deadline = time.Now().Add(j.Window)
	w.run(new(jobState))
	g.heldConns = append(g.heldConns, w.kept...)
	res := sumResults([]worker{w})
	res.Held = len(g.heldConns)
	return res, nil
}

// release closes the held connections. It returns how many of them were still open and had received no further data.
func (g *generator) release() (alive int) {
	var b [1]byte
	for _, fd := range g.heldConns {
		if _, errno := read(fd, b[:]); errno == unix.EAGAIN {
			alive++
		}
		_ = unix.Close(fd)
	}
	g.heldConns = nil
	return alive
}

// Groups that cpuTimes adds to those of the job.
const (
	groupLoad    = "load"    // the generator itself
	groupMachine = "machine" // everything that runs, and the time that the hypervisor took
)

// cpuTimes returns the user and system time that all threads have used so far, per group of processes.
func cpuTimes(groups map[string][]int) (map[string]time.Duration, error) {
	out := make(map[string]time.Duration)
	for group, pids := range groups {
		for _, pid := range pids {
			d, err := child.CPUTime(pid)
			if err != nil {
				return nil, fmt.Errorf("cpu time of process %d (%s), which has ended?: %w", pid, group, err)
			}
			out[group] += d
		}
	}
	var err error
	if out[groupLoad], err = readClock(unix.CLOCK_PROCESS_CPUTIME_ID); err != nil {
		return nil, err
	}
	out[groupMachine], err = machineTime()
	return out, err
}

// machineTime returns the time that all cores have been busy. It reads the first line of /proc/stat, see proc(5): user nice
// system idle iowait irq softirq steal, in ticks of 10 ms.
func machineTime() (time.Duration, error) {
	b, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0, err
	}
	var f [8]int64
	if _, err := fmt.Sscanf(string(b), "cpu %d %d %d %d %d %d %d %d", &f[0], &f[1], &f[2], &f[3], &f[4], &f[5], &f[6], &f[7]); err != nil {
		return 0, fmt.Errorf("/proc/stat: %w", err)
	}
	return time.Duration(f[0]+f[1]+f[2]+f[5]+f[6]+f[7]) * 10 * time.Millisecond, nil
}

func readClock(id int32) (time.Duration, error) {
	var ts unix.Timespec
	err := unix.ClockGettime(id, &ts)
	return time.Duration(ts.Nano()), err
}
