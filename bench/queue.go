//go:build linux

package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
	"github.com/edgeproxy/edgeproxy/bench/internal/tuning"
)

// In the measure queue, more visitors ask at a time than the app has workers, and the proxy keeps to that limit.
// edgeproxy is also measured as two POPs that share it. HAProxy cannot share one, so one process takes all visitors.

const (
	appWorkers = 4
	workTime   = 100 * time.Millisecond
)

// crowds are the numbers of visitors at each POP.
var crowds = [][]int{{50}, {25, 25}, {45, 5}}

func crowdKey(crowd []int) string { return fmt.Sprint("queue.", crowd[0]) }

func queueMeasures() []measure {
	return []measure{{name: "queue", windowed: true, layer: layerQueue, measureOne: measureQueue, figures: []figures.Figure{
		{Key: crowdKey(crowds[0]), Title: "50 visitors at 4 workers of 100 ms: p99", Unit: "ms"},
		{Key: crowdKey(crowds[1]), Title: "  25 at each of two POPs", Unit: "ms"},
		{Key: crowdKey(crowds[2]), Title: "  45 and 5", Unit: "ms"},
	}}, overloadMeasure(), outliersMeasure()}
}

// crowdJob has the helper serve the app, and visit it through the proxies.
type crowdJob struct {
	App       string
	Proxies   []string
	Visitors  []int // at each POP; a rush uses only the length
	Window    time.Duration
	WorkTime  time.Duration
	Patience  time.Duration // of the clients in the measure overload; otherwise 0
	Strict    bool          // the POPs have strict limits
	Unlimited bool          // only a tuned peer has a limit, and the app has sync workers
}

// limit returns the proxy's limit for the app, or 0 for none.
func (job crowdJob) limit() int {
	if job.Unlimited {
		return 0
	}
	return appWorkers
}

type crowdResult struct {
	P99    time.Duration
	Errors int64
	First  string // of the errors
	Err    string // why nothing was measured

	Useful    float64 // share of the capacity that has reached a client during a rush
	Wait      float64 // mean time until those clients had their response, in ms
	Recovered float64 // share of the clients that were served after it
}

func measureQueue(ctx context.Context, r *rig, in *instance) (outcome, error) {
	out := outcome{figures: sample{}}
	if tuning.Peer(in.name) == nginx { // it has no queue
		return out, nil
	}
	for _, crowd := range crowds {
		t := &crowdTrial{target: in.target, job: crowdJob{Visitors: crowd, WorkTime: workTime}}
		if err := runTrials(ctx, r, []trial{t}); err != nil {
			return out, err
		}
		res := t.result
		out.figures[crowdKey(crowd)] = res.P99.Seconds() * 1e3
		out.errors, out.firstError = out.errors+res.Errors, cmp.Or(out.firstError, res.First)
	}
	return out, nil
}

type crowdTrial struct {
	processes
	job    crowdJob
	result crowdResult
}

func (t *crowdTrial) start(_ context.Context, r *rig) error {
	dir, addrs, err := r.takeDirAndAddrs(1 + addrsPerPOP*len(t.job.Visitors))
	if err != nil {
		return err
	}
	t.job.App, t.job.Window = addrs[0], r.cfg.window
	prepare := prepareQueuePOPs
	switch tuning.Peer(t.target.name) {
	case nginx:
		prepare = prepareQueueNginx
	case haproxy:
		prepare = prepareQueueHAProxy
	}
	commands, err := prepare(t.target, dir, addrs[1:], &t.job)
	if err != nil {
		return err
	}
	if t.helper, err = startHelper(roleCrowd, dir); err != nil {
		return err
	}
	return t.startProxies(dir, commands)
}

func (t *crowdTrial) run(ctx context.Context) error {
	err := t.helper.Ask(ctx, trialLaunchLimit+overloadTime(t.job.Window)+askGrace, t.job, &t.result)
	if t.result.Err != "" {
		return t.errorWithOutput(t.result.Err)
	}
	return err
}

// takeDirAndAddrs returns a new directory, and n addresses at which nothing listens.
func (r *rig) takeDirAndAddrs(n int) (dir string, addrs []string, err error) {
	for range n {
		port, err := r.ports.take()
		if err != nil {
			return "", nil, err
		}
		addrs = append(addrs, fmt.Sprint("127.0.0.1:", port))
	}
	dir, err = os.MkdirTemp(r.dir, "fresh")
	return dir, addrs, err
}

// The tuned peers always have a limit, and a queue that is shorter than the clients' patience. HAProxy's default is its
// timeout connect, for which Debian sets 5 s. nginx has no queue, so it lets as much work wait at the app.
const (
	haproxyQueue = `global
    nbthread %[1]d
    maxconn 400
listen bench
    mode http
    bind %[2]s
    timeout connect 5s
-   server app %[3]s maxconn %[4]d
+   server app %[3]s maxconn %[5]d
+   timeout queue %[6]dms
+   option abortonclose
`
	nginxQueue = `%[1]sdaemon off; pid pid; events {}
http {
    access_log off;
    client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
-   upstream app { server %[3]s max_conns=%[4]d; }
+   upstream app { server %[3]s max_conns=%[5]d; }
    server { listen %[2]s; location / { proxy_pass http://app; } }
}`
)

// tunedWait returns how long a tuned peer lets a request wait. Its client must still be there when the work is done.
func (job crowdJob) tunedWait() time.Duration {
	const margin = 200 * time.Millisecond
	if job.Patience == 0 {
		return 2 * time.Second // the visitors of the measure queue need more than one
	}
	return min(time.Second, job.Patience-job.WorkTime-margin)
}

func prepareQueueHAProxy(t *target, dir string, addrs []string, job *crowdJob) ([]*exec.Cmd, error) {
	job.Proxies = slices.Repeat(addrs[:1], len(job.Visitors))
	path := filepath.Join(dir, "config")
	cmd := exec.Command(t.program, "-db", "-f", path)
	return []*exec.Cmd{cmd}, t.writeConfig(path, fmt.Sprintf(haproxyQueue, threads, addrs[0], job.App, job.limit(), appWorkers, job.tunedWait().Milliseconds()))
}

func prepareQueueNginx(t *target, dir string, addrs []string, job *crowdJob) ([]*exec.Cmd, error) {
	job.Proxies = addrs[:1]
	waiting := appWorkers * int(job.tunedWait()/job.WorkTime)
	path := filepath.Join(dir, "config")
	cmd := exec.Command(t.program, "-p", dir, "-c", path, "-e", "stderr")
	return []*exec.Cmd{cmd}, t.writeConfig(path, fmt.Sprintf(nginxQueue, nginxUser(), addrs[0], job.App, job.limit(), appWorkers+waiting))
}

// addrsPerPOP is the number of a POP's addresses: for clients, the API, gossip and records.
const addrsPerPOP = 4

// preparePOPs returns the commands of a mesh with one POP for each addrsPerPOP addresses.
func preparePOPs(bin, dir string, addrs []string, settings ...string) (serve []*exec.Cmd, err error) {
	key := base64.StdEncoding.EncodeToString([]byte(rand.Text() + rand.Text())[:32])
	for own := range slices.Chunk(addrs, addrsPerPOP) {
		name := fmt.Sprint("pop-", len(serve))
		cmd := exec.Command(bin, "serve")
		cmd.Env = []string{fmt.Sprint("GOMAXPROCS=", threads)}
		for _, setting := range append([]string{"NODE_ID=" + name, "DB_PATH=" + filepath.Join(dir, name, "routing.db"), "APP=bench",
			"LISTEN_ADDR=" + own[0], "API_ADDR=" + own[1], "GOSSIP_ADDR=" + own[2], "SYNC_ADDR=" + own[3], "ADVERTISE_ADDR=127.0.0.1",
			"CLUSTER_KEY=" + key, "JOIN=" + addrs[2], "HTTP_ADDR=off"}, settings...) {
			cmd.Env = append(cmd.Env, "EDGEPROXY_"+setting)
		}
		serve = append(serve, cmd)
		if err := os.Mkdir(filepath.Join(dir, name), 0o700); err != nil {
			return nil, err
		}
	}
	return serve, nil
}

// runAtFirstPOP runs commands on the database of a POP that has not started yet.
func runAtFirstPOP(serve *exec.Cmd, dir string, commands ...[]string) error {
	for _, args := range commands {
		cmd := exec.Command(serve.Path, append(args, "--db", filepath.Join(dir, "pop-0", "routing.db"))...)
		cmd.Env = serve.Env
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", cmd, err, out)
		}
	}
	return nil
}

func prepareQueuePOPs(t *target, dir string, addrs []string, job *crowdJob) ([]*exec.Cmd, error) {
	serve, err := preparePOPs(t.program, dir, addrs, "REGION=sa", "HEALTH_CHECK=off", fmt.Sprint("STRICT_LIMITS=", job.Strict))
	if err != nil {
		return nil, err
	}
	for own := range slices.Chunk(addrs, addrsPerPOP) {
		job.Proxies = append(job.Proxies, own[0])
	}
	addBackend := []string{"backend", "add", "app", "--app", "bench", "--region", "sa", "--addr", job.App, "--hard", fmt.Sprint(job.limit())}
	if job.Unlimited { // as on two machines; otherwise each POP dials the app, and its gate opens for the other proxy
		addBackend = append(addBackend, "--pop", "pop-0")
	}
	return serve, runAtFirstPOP(serve[0], dir, addBackend, t.withOption("service", "set", "bench", "--http", "--mode", "tcp"))
}

// serveCrowd does a job in the helper, which ends after it.
func serveCrowd(job crowdJob) crowdResult {
	ln, err := net.Listen("tcp", job.App)
	if err != nil {
		return crowdResult{Err: err.Error()}
	}
	job.startApp(ln)
	client, limit := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 100}}, time.Now().Add(trialLaunchLimit)
	for _, proxy := range job.Proxies {
		for err := visit(client, proxy); err != nil; err = visit(client, proxy) {
			if time.Sleep(workTime); time.Now().After(limit) {
				return crowdResult{Err: err.Error()}
			}
		}
	}
	time.Sleep(1500 * time.Millisecond) // until the POPs have reported to each other
	if job.Patience > 0 {
		return job.rush(client)
	}
	return job.visitAll(client)
}

func (job crowdJob) startApp(ln net.Listener) {
	if job.Unlimited {
		for range appWorkers {
			go job.runSyncWorker(ln)
		}
		return
	}
	workers := make(chan struct{}, appWorkers)
	go http.Serve(ln, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		workers <- struct{}{}
		time.Sleep(job.WorkTime)
		<-workers
	}))
}

// visitAll has each visitor ask again as soon as it has its answer.
func (job crowdJob) visitAll(client *http.Client) (res crowdResult) {
	var mu sync.Mutex
	var times []time.Duration
	var visitors sync.WaitGroup
	start := time.Now()
	for i, n := range job.Visitors {
		for range n {
			visitors.Go(func() {
				for began := start; began.Sub(start) < job.Window; began = time.Now() {
					err := visit(client, job.Proxies[i])
					mu.Lock()
					if times = append(times, time.Since(began)); err != nil {
						res.Errors, res.First = res.Errors+1, cmp.Or(res.First, err.Error())
					}
					mu.Unlock()
				}
			})
		}
	}
	visitors.Wait()
	slices.Sort(times)
	res.P99 = times[len(times)*99/100]
	return res
}

func visit(client *http.Client, proxy string) error {
	return checkStatus(client.Get("http://" + proxy))
}

// checkStatus closes a response, and returns an error unless it has the status 200.
func checkStatus(res *http.Response, err error) error {
	if err != nil {
		return err
	}
	if res.Body.Close(); res.StatusCode != http.StatusOK {
		return errors.New(res.Status)
	}
	return nil
}
