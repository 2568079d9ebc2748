package harness

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestWeb runs the commands of deploy/lab.sh, also those of the README, while clients get pages of the app web from every POP.
func (l *Lab) TestWeb(t *testing.T) {
	pops := NewContainers(t, l).Raise(len(labRegions)).POPs
	defer pageClient.CloseIdleConnections()
	waitForWeb := func(n int, pops ...*POP) {
		t.Helper()
		Eventually(t, WaitTimeout, func() error {
			if up, everywhere, err := webBackends(pops); err != nil || len(up) != n || len(everywhere) != n {
				return fmt.Errorf("%v are up, %v at every POP, want %d: %v", up, everywhere, n, err)
			}
			return nil
		})
	}
	script := func(args ...string) []string {
		return append(inLab(filepath.Join(RepoRoot, "deploy/lab.sh")), args...)
	}
	fromREADME := func(command string) []string {
		for _, step := range ReadSteps(t, "../README.md", "The Compose lab") {
			line, _, _ := strings.Cut(step.Command, "#")
			if strings.HasPrefix(line, "deploy/lab.sh "+command) {
				return script(strings.Fields(line)[1:]...)
			}
		}
		t.Fatalf("the README does not run deploy/lab.sh %s", command)
		return nil
	}
	waitForWeb(3, pops...)
	stopLoad, checkDelays := startWebLoad(t, pops, false), func(int) {}
	if needs.IsTimed(t) { // the watching takes much CPU
		checkDelays = watchWebDelays(t, pops)
	}
	MustRunTool(t, fromREADME("scale")...)
	waitForWeb(12, pops...)
	MustRunTool(t, script("scale", "us", "1")...)
	waitForWeb(3, pops...)
	stopLoad()
	stopLoad = startWebLoad(t, pops, true) // the app has no container for as long as Docker takes
	MustRunTool(t, l.command("up", "-d", "--no-build", "--no-deps", "--force-recreate", "web-sa", "web-us", "web-eu")...)
	waitForWeb(3, pops...)
	checkDelays(2 * (9 + 3))
	stopLoad()

	MustRunTool(t, fromREADME("cut")...)
	waitForWeb(2, pops[0], pops[2])
	Eventually(t, WaitTimeout, func() error { return getPage("http://"+l.addrOf(t, "pop-us", "us")+":8000", "web-us") })
	MustRunTool(t, fromREADME("heal")...)
	waitForWeb(3, pops...)

	MustRunTool(t, script("add-pop")...)
	url := "http://" + l.addrOf(t, "extra", "backbone") + ":8000"
	Eventually(t, WaitTimeout, func() error { return getPage(url, "web-") })
	served := time.Now()
	started, err := time.Parse(time.RFC3339Nano, l.inspect(t, "extra", "{{.State.StartedAt}}"))
	t.Logf("the fourth POP serves %s after its start", served.Sub(started))
	if err != nil || served.Sub(started) > TimeLimit(t, 5*time.Second) {
		t.Errorf("want that within 5 s: %v", err)
	}
}

func (l *Lab) inspect(t *testing.T, service, format string) string {
	t.Helper()
	out, err := l.container(service)
	if err == nil {
		out, err = Docker("inspect", "-f", format, out)
	}
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func (l *Lab) addrOf(t *testing.T, service, network string) string {
	return l.inspect(t, service, "{{.NetworkSettings.Networks."+labProject+"_"+network+".IPAddress}}")
}

// webBackends returns the containers of web that are up at any POP, and at every POP, by the start of their IDs.
func webBackends(pops []*POP) (anywhere map[string]int, everywhere []string, err error) {
	anywhere = map[string]int{}
	for _, p := range pops {
		list, err := GetJSON[api.BackendList](p, "backends?app=web")
		if err != nil {
			return nil, nil, err
		}
		for _, b := range list.Backends {
			if id := b.ID[len(b.ID)-6:]; b.State == "up" {
				if anywhere[id]++; anywhere[id] == len(pops) {
					everywhere = append(everywhere, id)
				}
			}
		}
	}
	return anywhere, everywhere, nil
}

var pageClient = http.Client{Timeout: WaitTimeout, Transport: &http.Transport{}}

// getPage returns an error unless the page comes from a mock backend whose name begins with backend.
func getPage(url, backend string) error {
	response, err := pageClient.Get(url)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && !strings.HasPrefix(string(body), "Backend: "+backend) {
		err = fmt.Errorf("%s: %s: %.300s", url, response.Status, body)
	}
	return err
}

// backendWait is the default of backend_wait_secs.
const backendWait = 5 * time.Second

// startWebLoad sends GET requests to every POP until stop is called. Each failure fails the test. With mayGiveUp,
// a POP may answer with its error page after a request has waited backendWait.
func startWebLoad(t *testing.T, pops []*POP, mayGiveUp bool) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	for _, p := range pops {
		clients.Go(func() {
			url, n := "http://"+strings.Replace(p.Listen, ":8080", ":8000", 1), 0
			for tick := time.Tick(20 * time.Millisecond); ctx.Err() == nil; <-tick {
				began := time.Now()
				err := getPage(url, "web-")
				if took := time.Since(began); err != nil && mayGiveUp && took >= backendWait && strings.Contains(err.Error(), "Request ID") {
					t.Logf("%s has waited %s for a container in vain", p.Node, took)
				} else if err != nil {
					t.Errorf("%s, after %s: %v", time.Now().Format(time.StampMilli), took, err)
					return
				}
				n++
			}
			t.Logf("%s got %d requests", p.Node, n)
		})
	}
	t.Cleanup(clients.Wait)
	return func() { cancel(); clients.Wait() }
}

// watchWebDelays measures the time from each start and stop signal of a container of web until all POPs follow it.
// check waits for n of these events and logs the times. It fails the test only above 5 s, because
// two cores that start nine containers at once delay the POPs by more than a second.
func watchWebDelays(t *testing.T, pops []*POP) (check func(n int)) {
	events := exec.CommandContext(t.Context(), "docker", "events", "--since", fmt.Sprint(time.Now().Unix()), "--format", "{{.TimeNano}} {{.Action}} {{.Actor.ID}}",
		"--filter", "label=com.docker.compose.project="+labProject, "--filter", "label=edgeproxy.app=web", "--filter", "event=start", "--filter", "event=kill")
	out, err := events.StdoutPipe()
	if err = errors.Join(err, events.Start()); err != nil {
		t.Fatal(err)
	}
	delays := make(chan time.Duration, 100)
	var running sync.WaitGroup
	running.Go(func() {
		for lines := bufio.NewScanner(out); lines.Scan(); {
			var at int64
			var action, id string
			_, _ = fmt.Sscanf(lines.Text(), "%d %s %6s", &at, &action, &id) // an invalid line counts as a long delay
			running.Go(func() {
				for tick := time.Tick(50 * time.Millisecond); t.Context().Err() == nil; <-tick {
					if up, _, err := webBackends(pops); err == nil && up[id] == map[string]int{"start": len(pops), "kill": 0}[action] {
						delays <- time.Since(time.Unix(0, at))
						return
					}
				}
			})
		}
	})
	t.Cleanup(func() { running.Wait(); _ = events.Wait() })
	return func(n int) {
		var all []time.Duration
		for len(all) < n {
			select {
			case d := <-delays:
				if all = append(all, d); d > 5*time.Second {
					t.Errorf("the POPs followed a container after %s, want 5 s at most", d)
				}
			case <-time.After(WaitTimeout):
				t.Fatalf("the POPs followed %d starts and stops, want %d", len(all), n)
			}
		}
		t.Logf("in or out of routing at every POP: %s", Quantiles(all))
	}
}
