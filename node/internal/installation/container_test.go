package installation

import (
	"strings"
	"testing"
	"testing/fstest"
)

func TestEndsWith(t *testing.T) {
	type process struct{ pid, parent, command, children string }
	for name, c := range map[string]struct {
		ancestors []process // the POP is process 9, and a child of the last one
		want      bool
	}{
		"init: true":                     {[]process{{"1", "0", "/sbin/docker-init -- /edgeproxy", "9"}}, true},
		"init: true with pid: host":      {[]process{{"5", "1", "containerd-shim", "7"}, {"7", "5", "/sbin/docker-init", "9"}}, true},
		"an init with an orphan":         {[]process{{"1", "0", "dumb-init /start", "9 12"}}, true},
		"an init of another program":     {[]process{{"1", "0", "tini -- app", "2 9"}}, false},
		"a script":                       {[]process{{"1", "0", "/bin/bash /entrypoint.sh", "5 9"}}, true},
		"in the background of a script":  {[]process{{"1", "0", "/bin/sh /entrypoint.sh", "9 10"}}, false},
		"a script below an init":         {[]process{{"1", "0", "/run/podman-init", "2"}, {"2", "1", "sh -c", "9"}}, true},
		"a kernel that lists no child":   {[]process{{"1", "0", "tini", ""}}, true},
		"a script below systemd":         {[]process{{"1", "0", "/sbin/init", "2"}, {"2", "1", "sh -c", "9"}}, false},
		"a supervisor below an init":     {[]process{{"1", "0", "tini", "2"}, {"2", "1", "python3 supervisord", "9"}}, false},
		"a shell of docker exec":         {[]process{{"1", "0", "tini", "2"}, {"7", "0", "bash", "9"}}, false},
		"a parent that /proc keeps back": {[]process{{"1", "0", "", ""}}, false},
	} {
		proc := fstest.MapFS{}
		for _, p := range append(c.ancestors, process{pid: "9", parent: c.ancestors[len(c.ancestors)-1].pid}) {
			proc[p.pid+"/status"] = &fstest.MapFile{Data: []byte("Pid:\t" + p.pid + "\nPPid:\t" + p.parent + "\nTracerPid:\t0\n")}
			proc[p.pid+"/cmdline"] = &fstest.MapFile{Data: []byte(strings.ReplaceAll(p.command, " ", "\x00"))}
			proc[p.pid+"/task/"+p.pid+"/children"] = &fstest.MapFile{Data: []byte(p.children)}
		}
		if got := endsWith(proc, "9"); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
	if !endsWith(fstest.MapFS{}, "1") || endsWith(fstest.MapFS{}, "9") {
		t.Error("without /proc, only process 1 must count")
	}
}
