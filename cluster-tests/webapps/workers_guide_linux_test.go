//go:build slow

package webapps

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

const (
	workersGuide = "guides/workers.md"
	// Without --long-jobs, quickCheck would take a busy worker down in 3 s, and the alert would follow within alertTime.
	quickCheck = "http path=/health interval=200ms timeout=1s"
	alertTime  = 10 * time.Second
)

// TestWorkersGuide takes running and waiting jobs of three POPs through the guide's deploy and an upgrade.
func TestWorkersGuide(t *testing.T) {
	needs.Declare(t, needs.Root, needsGunicorn, needs.Debian("iproute2", "nftables"))
	m := newJobMesh(t)
	blue, green := m.startWorker(0, "3000"), m.startWorker(0, "3001")
	m.follow(harness.ReadSteps(t, workersGuide, "Add a worker"))
	m.pops[0].MustRun(t, "service", "set", "jobs", "--health-check", quickCheck, "--end-connections", "drained")
	team := m.addAlert()

	m.fill(blue, "first", "early")
	m.finish(m.jobs[1:]...) // the new worker may pass its first check only after a job
	deploy := harness.ReadSteps(t, workersGuide, "Deploy")
	m.follow(deploy[:1])
	m.fill(green, "second", "late")
	m.pops[0].MustRun(t, "backend", "drain", "jobs-blue") // so that it takes no further job
	harness.AwaitReason(t, m.pops[0], "backend drain jobs-blue", "give a longer --wait")
	m.finish("first")
	m.follow(deploy[1:])

	for _, p := range m.pops {
		p.Upgrade(t)
	}
	m.submit(2, "last")
	if harness.WaitFor(alertTime, func() error { return m.pops[0].CheckState("jobs-green", "down") }) == nil {
		t.Fatal("the busy worker is down")
	}
	m.finish(m.jobs...)
	m.clients.Wait()
	harness.Eventually(t, harness.WaitTimeout, func() error { return m.checkEachRanOnce(blue.String() + green.String()) })
	if events := team.Events(); len(events) > 0 {
		t.Errorf("alerts were sent: %q", events)
	}

	m.follow([]harness.GuideStep{{Command: "sudo " + harness.ReadBlock(t, workersGuide, "sh")}})
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.pops, "jobs@"+m.network.Addr(0), "up")
}

// TestWaitingJobsAreSeen asks the guide's query for autoscalers, and the commands of an operator.
func TestWaitingJobsAreSeen(t *testing.T) {
	needs.Declare(t, needs.Root, needsGunicorn, needs.Debian("iproute2", "nftables", "prometheus"))
	m := newJobMesh(t)
	prometheus, worker := harness.StartPrometheus(t, m.pops), m.startWorker(0, "3000")
	m.follow(harness.ReadSteps(t, workersGuide, "Add a worker"))
	awaitJobs := func(want string) {
		m.pops[0].WaitFor(t, func() error {
			got, err := prometheus.Query(harness.ReadBlock(t, workersGuide, "promql"))
			if err == nil && !slices.Equal(got, []string{want}) {
				err = fmt.Errorf("the query gives %q, want %s", got, want)
			}
			return err
		})
	}
	awaitJobs("0")
	m.fill(worker, "running", "queued")
	m.submit(2, "another")
	awaitJobs("5")
	last := m.pops[2].Node
	m.follow([]harness.GuideStep{
		{Command: "sudo edgeproxy pop list", Output: []string{"NAME REGION STATE CLIENTS NEW/MIN WAITING ...", last + " ... ready 0 0 2 ..."}},
		{Command: "sudo edgeproxy top", Output: []string{last + " ... 0 0.0 2"}},
		{Command: "sudo edgeproxy status", Output: []string{"... 1 of them now at POP ... and 4 in the whole mesh ..."}},
	})
	m.finish(m.jobs...)
	awaitJobs("0")
}

// TestWorkersGuideInRegions sends a job from a POP with a busy worker to the worker of a far one.
func TestWorkersGuideInRegions(t *testing.T) {
	needs.Declare(t, needs.Root, needsGunicorn, needs.Debian("iproute2", "nftables"))
	m := newFarJobMesh(t)
	near, far := m.startWorker(0, "3000"), m.startWorker(1, "3000")
	m.follow(harness.ReadSteps(t, workersGuide, "Add a worker"))
	m.submit(0, "first")
	m.pops[0].WaitFor(t, func() error { return near.CheckLine("/first") })

	steps := harness.ReadSteps(t, workersGuide, "Workers in several regions")
	m.follow(steps[:len(steps)-1])
	m.submit(0, "guest")
	m.pops[1].WaitFor(t, func() error { return far.CheckLine("/guest") })
	m.finish(m.jobs...)
	m.follow(steps[len(steps)-1:])
	sent, hosted := m.pops[0].Metric(t, "edgeproxy_http_guests_total", `app="jobs"`), m.pops[1].Metric(t, "edgeproxy_http_guests_hosted_total", `app="jobs"`)
	if sent != 1 || hosted != 1 {
		t.Errorf("the metrics count %v guests at eu and %v at us, want 1 at each", sent, hosted)
	}
}

// jobMesh is some POPs, each in its own network.
type jobMesh struct {
	t       *testing.T
	pops    []*harness.POP
	hosts   []string         // of pops
	network *harness.Network // nil if the POPs are far apart
	dir     string           // has a file for each job that may end
	jobs    []string
	clients sync.WaitGroup
}

func newJobMesh(t *testing.T) *jobMesh {
	mesh, network := harness.PlanNetMesh(t, 3, harness.LongConnectTimeout)
	for _, p := range mesh.POPs {
		harness.Overwrite(t, harness.UseOnlyHostsFile(t, p), []byte(network.Addr(0)+" worker\n"))
	}
	mesh.Start(t)
	m := &jobMesh{t: t, pops: mesh.POPs, hosts: []string{network.Addr(0), network.Addr(1), network.Addr(2)}, network: network, dir: t.TempDir()}
	t.Cleanup(m.clients.Wait)
	return m
}

// newFarJobMesh returns the POPs eu and us, 150 ms apart.
func newFarJobMesh(t *testing.T) *jobMesh {
	network, mesh := harness.NewNamespaces(t, harness.SeedOf(t), false), harness.PlanMesh(t, 2, harness.LongConnectTimeout)
	network.Env = []string{"EDGEPROXY_PROXY_PROTOCOL=off"}
	m := &jobMesh{t: t, pops: mesh.POPs, dir: t.TempDir()}
	for i, name := range []string{"eu", "us"} {
		p := mesh.POPs[i]
		network.Place(p)
		p.SetEnv("EDGEPROXY_NODE_ID", name)
		p.SetEnv("EDGEPROXY_REGION", name)
		host, _, _ := strings.Cut(p.Setting("EDGEPROXY_LISTEN_ADDR"), ":")
		m.hosts = append(m.hosts, host)
	}
	network.SetRoundTrip(0, 1, 150*time.Millisecond)
	mesh.Start(t)
	t.Cleanup(m.clients.Wait)
	return m
}

// shell returns a command on the machine of a POP.
func (m *jobMesh) shell(pop int, command string) *exec.Cmd {
	return exec.Command("ip", "netns", "exec", m.pops[pop].Netns, "sh", "-ec", "exec "+command)
}

func (m *jobMesh) startWorker(pop int, port string) *harness.LogBuffer {
	const gunicorn = "env PYTHONDONTWRITEBYTECODE=1 gunicorn --workers 1 --timeout 600 --chdir testdata jobs:application --bind 0.0.0.0:"
	log := harness.StartServer(m.t, m.shell(pop, gunicorn+port))
	m.t.Cleanup(func() { m.finish(m.jobs...) })
	m.pops[0].WaitFor(m.t, func() error { return log.CheckLine("Booting worker") })
	return log
}

// follow runs each step at the first POP, or for the prompt "us" at the second. It repeats one until it has the guide's output.
func (m *jobMesh) follow(steps []harness.GuideStep) {
	for _, step := range steps {
		pop := map[string]int{"us": 1}[step.Machine]
		harness.Eventually(m.t, harness.WaitTimeout, func() error {
			cmd := m.shell(pop, strings.Replace(step.Command, "sudo edgeproxy", harness.Binary, 1))
			cmd.Env = m.pops[pop].Env
			out := mustRun(m.t, cmd)
			expectShownWarnings(m.t, step, out)
			return harness.CheckOutput(out, step.Output)
		})
	}
}

func (m *jobMesh) addAlert() *harness.Receiver {
	ln, err := net.Listen("tcp", m.network.HostAddr()+":0")
	if err != nil {
		m.t.Fatal(err)
	}
	team := harness.ServeReceiver(m.t, ln)
	m.pops[0].MustRun(m.t, "alert", "add", "team", team.URL, "--after", "5s", "--app", "jobs")
	return team
}

// fill gives the free worker a job, and then queues one at each POP.
func (m *jobMesh) fill(worker *harness.LogBuffer, running, queued string) {
	m.awaitQueue(0)
	m.submit(1, running) // at another POP than the worker's checker
	m.pops[0].WaitFor(m.t, func() error { return worker.CheckLine("/" + running) })
	for i := range m.pops {
		m.submit(i, fmt.Sprint(queued, i))
	}
	m.awaitQueue(3)
}

// submit sends a job to a POP. The job works until finish is called.
func (m *jobMesh) submit(pop int, job string) {
	m.jobs = append(m.jobs, job)
	ctx, cancel := context.WithTimeout(m.t.Context(), 5*harness.WaitTimeout)
	url, file := "http://"+m.hosts[pop]+":8000/run", filepath.Join(m.dir, job)
	req, _ := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(file)) // the URL is valid
	m.clients.Go(func() {
		defer cancel()
		res, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
		if err != nil || res.StatusCode != http.StatusOK {
			m.t.Errorf("job %s: %v, %v", job, res, err)
		}
	})
}

func (m *jobMesh) finish(jobs ...string) {
	for _, job := range jobs {
		harness.Overwrite(m.t, filepath.Join(m.dir, job), nil)
	}
}

// awaitQueue waits until so many jobs wait in the mesh.
func (m *jobMesh) awaitQueue(want float64) {
	m.pops[0].WaitFor(m.t, func() error {
		sum := 0.0
		for _, p := range m.pops {
			sum += p.Metric(m.t, "edgeproxy_http_queued_requests", `app="jobs"`)
		}
		if sum != want {
			return fmt.Errorf("%v jobs wait, want %v", sum, want)
		}
		return nil
	})
}

func (m *jobMesh) checkEachRanOnce(log string) error {
	for _, job := range m.jobs {
		if runs := len(harness.LinesWith(log, "JOB", "/"+job)); runs != 1 {
			return fmt.Errorf("job %s has run %d times", job, runs)
		}
	}
	return nil
}
