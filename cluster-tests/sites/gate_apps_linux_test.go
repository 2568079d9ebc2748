package sites

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// crowd has patient visitors. Each repeats a request until the test ends.
type crowd struct {
	t        *testing.T
	pop      *harness.POP
	visitors sync.WaitGroup
}

// newCrowd must be called after the POP and the app have started, so that its visitors end first.
func newCrowd(t *testing.T, p *harness.POP) *crowd {
	c := &crowd{t: t, pop: harness.ClientsOf(p.Listen)} // p.WaitFor writes p.Listen
	t.Cleanup(c.visitors.Wait)
	return c
}

func (c *crowd) add(request string, onResponse func(text string)) {
	c.visitors.Go(func() {
		for {
			got := sendTo(c.t.Context(), c.pop, request, nil)
			if c.t.Context().Err() != nil {
				return
			}
			if !strings.Contains(got, "status 200") {
				c.t.Errorf("a patient visitor got %s", got)
				return
			}
			onResponse(got)
		}
	})
}

// publishServer starts a server that listens at addr, and returns a POP with its web site.
func publishServer(t *testing.T, addr string, command ...string) *harness.POP {
	cmd := exec.Command(command[0], command[1:]...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Apache ends by a signal to its group
	harness.StartServer(t, cmd)
	harness.WaitForListener(t, addr)
	p := harness.NewMesh(t, 1, "EDGEPROXY_APP=web", harness.LongConnectTimeout).POPs[0]
	harness.MustRunAt(t, p, "service add web --website --mode tcp")
	harness.MustRunAt(t, p, "backend add web-1 --app web --region eu --addr %s --wait 60s", addr)
	waitForStatus(t, p, "/", 200)
	return p
}

const workerNumberApp = `import time, uwsgi
def application(env, start):
    time.sleep(0.1)
    start("200 OK", [])
    return [b"worker %d;" % uwsgi.worker_id()]
`

func TestUWSGIAddsWorkersByItsListenQueue(t *testing.T) {
	needs.Declare(t, needs.Time, needs.Debian("uwsgi-core", "uwsgi-plugin-python3"))
	dir, addr := t.TempDir(), harness.FreeAddress(t)
	writeFiles(t, dir, map[string]string{"app.py": workerNumberApp})
	p := publishServer(t, addr, "uwsgi", "--plugin", "python3", "--master", "--die-on-term", "--disable-logging", "--http-socket", addr,
		"--wsgi-file", dir+"/app.py", "--workers", "3", "--cheaper", "2", "--cheaper-algo", "backlog", "--cheaper-overload", "6")

	// The crowd grows slowly, because a burst would fill the queue before the gate wakes.
	visitors := newCrowd(t, p)
	var responses atomic.Int64
	var hasGrown atomic.Bool
	var onResponse func(string)
	onResponse = func(text string) {
		if strings.Contains(text, "worker 3;") {
			hasGrown.Store(true)
		}
		if n := responses.Add(1); n%4 == 0 && n <= 4*crowdSize {
			visitors.add("GET /", onResponse)
		}
	}
	visitors.add("GET /", onResponse)
	p.WaitFor(t, func() error {
		if !hasGrown.Load() {
			return fmt.Errorf("two workers have sent all %d responses", responses.Load())
		}
		return nil
	})
}

// preforkConfig has two workers. They never close a connection, so only the POP can make room.
const preforkConfig = `LoadModule mpm_prefork_module /usr/lib/apache2/modules/mod_mpm_prefork.so
LoadModule authz_core_module /usr/lib/apache2/modules/mod_authz_core.so
LoadModule dir_module /usr/lib/apache2/modules/mod_dir.so
ServerName localhost
User www-data
Group www-data
PidFile pid
ErrorLog log
DocumentRoot .
MaxRequestWorkers 2
MaxKeepAliveRequests 0
KeepAliveTimeout 600
`

func TestPooledConnectionsLeaveApachesWorkersToAll(t *testing.T) {
	needs.Declare(t, needs.Time, needs.Debian("apache2-bin"))
	dir, addr := socketDir(t), harness.FreeAddress(t)
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	writeFiles(t, dir, map[string]string{"conf": preforkConfig + "Listen " + addr, "index.html": "a page"})
	p := publishServer(t, addr, "/usr/sbin/apache2", "-DFOREGROUND", "-d", dir, "-f", "conf")

	visitors := newCrowd(t, p)
	var responses [10]atomic.Int64
	for i := range responses {
		visitors.add("GET /", func(string) { responses[i].Add(1) })
	}
	p.WaitFor(t, func() error {
		for i := range responses {
			if n := responses[i].Load(); n < 20 {
				return fmt.Errorf("visitor %d has got %d responses", i, n)
			}
		}
		return nil
	})
}

func TestSitesShareTheGateOfASocketWithTwoNames(t *testing.T) {
	needs.Declare(t, needs.Time, needs.Debian("php-fpm"))
	dir := socketDir(t)
	const script = `<?php if (isset($_GET['mark'])) touch(__DIR__ . "/$_GET[mark]"); usleep(50000);`
	writeFiles(t, dir, map[string]string{"site/index.php": script, "link": "-> fpm"})
	harness.StartFPM(t, "unix", dir+"/fpm")
	p := harness.NewMesh(t, 1, "EDGEPROXY_APP=web", harness.LongConnectTimeout, "EDGEPROXY_FILE_ROOTS="+dir, "EDGEPROXY_SOCKET_ROOTS="+dir).POPs[0]
	harness.MustRunAt(t, p, "service add web --website --mode tcp")
	const addBackend = "backend add %[1]s-1 --app %[1]s --files %[2]s/site --php unix:%[2]s/%[3]s --addr %[4]s --wait 60s"
	harness.MustRunAt(t, p, addBackend, "web", dir, "fpm", harness.FreeAddress(t))
	harness.MustRunAt(t, p, addBackend, "blog", dir, "link", harness.FreeAddress(t))
	harness.MustRunAt(t, p, "route set web /blog --to blog")
	waitForStatus(t, p, "/blog/", 200)

	visitors := newCrowd(t, p)
	for range crowdSize {
		visitors.add("GET /", func(string) {})
	}
	harness.WaitForWarning(t, p, true, "web is overloaded")
	p.WaitFor(t, func() error {
		mark := fmt.Sprint(time.Now().UnixNano())
		impatient, cancel := context.WithTimeout(t.Context(), 3*workTime)
		defer cancel()
		openPath(impatient, p, "/blog/?mark="+mark)
		openPath(t.Context(), p, "/blog/")
		if _, err := os.Stat(dir + "/site/" + mark); err == nil {
			return fmt.Errorf("PHP runs the cancelled requests of the second site, such as %s", mark)
		}
		return nil
	})
}
