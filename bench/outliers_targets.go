//go:build linux

package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/edgeproxy/edgeproxy/bench/internal/tuning"
)

// In the measure outliers, each target is two proxies, as in two regions. Each has a backend of its own, and uses
// the other one as a backup. All check that the backends' ports accept connections, if they can.

// The tuned peers repeat a failed GET at the other backend.
const (
	haproxyTwoRegions = `global
    nbthread 1
    maxconn 400
listen bench
    mode http
    timeout connect 5s
    timeout client 50s
    bind %[1]s
    timeout server 50s
-   server near %[2]s check
-   server far %[3]s check backup
+   balance first
+   retries 1
+   retry-on all-retryable-errors
+   option redispatch 1
+   http-request disable-l7-retry if METH_POST
+   %[4]s
+   default-server check inter 1s fall 2
+   server near %[2]s %[5]s
+   server far %[3]s %[6]s
`
	nginxTwoRegions = `%[7]sdaemon off; pid pid; events {}
http {
    access_log off;
    client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
-   upstream app { server %[2]s; server %[3]s backup; }
+   upstream app { server %[2]s %[5]s; server %[3]s backup max_fails=0 %[6]s; }
+   proxy_next_upstream error timeout http_500 http_502 http_503;
+   %[4]s
    server { listen %[1]s; location / { proxy_pass http://app; } }
}`
)

// faultTuning has a tuned peer's further settings: for the site, and for each backend.
type faultTuning struct{ site, near, far string }

// The peers give up after 5 s, and avoid the near backend for 30 s after an error. They never take the far one out for a
// visitor's error, or a crawler would leave them none. Their limits keep requests from a backend that hangs.
var faultTunings = map[string]faultTuning{
	haproxy: {
		site: "option httpchk GET /\n timeout check 2s\n timeout server 5s\n timeout queue 5s",
		near: "maxconn 3 rise 30 observe layer7 error-limit 1 on-error mark-down",
		far:  "maxconn 3",
	},
	nginx: {site: "proxy_read_timeout 5s;", near: "max_conns=6 fail_timeout=30s", far: "max_conns=6"},
}

// A loaded site needs both backends, so there the peers do better if they only repeat.
var loadedTunings = map[string]faultTuning{nginx: {near: "max_fails=0"}}

func (s situation) tuningOf(target string) faultTuning {
	if s.IsLoaded {
		return loadedTunings[target]
	}
	return faultTunings[target]
}

// prepareFaultProxies returns the commands of two proxies, and adds their addresses to the job.
func prepareFaultProxies(t *target, dir string, addrs []string, job *faultJob) (commands []*exec.Cmd, err error) {
	job.Proxies = []string{addrs[0], addrs[addrsPerPOP]}
	if isEdgeproxy(t.name) {
		return prepareFaultPOPs(t, dir, addrs, job.Backends)
	}
	tuned := job.tuningOf(t.name)
	for i, listen := range job.Proxies {
		own := filepath.Join(dir, fmt.Sprint(i))
		path, near, far := filepath.Join(own, "config"), job.Backends[i], job.Backends[1-i]
		cmd := exec.Command(t.program, "-db", "-f", path)
		config := fmt.Sprintf(haproxyTwoRegions, listen, near, far, tuned.site, tuned.near, tuned.far)
		if tuning.Peer(t.name) == nginx {
			cmd = exec.Command(t.program, "-p", own, "-c", path, "-e", "stderr")
			config = fmt.Sprintf(nginxTwoRegions, listen, near, far, tuned.site, tuned.near, tuned.far, nginxUser())
		}
		if err := os.Mkdir(own, 0o700); err != nil {
			return nil, err
		}
		if err := t.writeConfig(path, config); err != nil {
			return nil, err
		}
		commands = append(commands, cmd)
	}
	return commands, nil
}

func prepareFaultPOPs(t *target, dir string, addrs, backends []string) ([]*exec.Cmd, error) {
	serve, err := preparePOPs(t.program, dir, addrs)
	if err != nil {
		return nil, err
	}
	var commands [][]string
	for i, region := range []string{"eu", "us"} {
		serve[i].Env = append(serve[i].Env, "EDGEPROXY_REGION="+region)
		pop := fmt.Sprint("pop-", i)
		commands = append(commands, []string{"backend", "add", region, "--app", "bench", "--region", region, "--addr", backends[i], "--pop", pop})
	}
	commands = append(commands, t.withOption("service", "set", "bench", "--http", "--mode", "tcp"))
	return serve, runAtFirstPOP(serve[0], dir, commands...)
}
