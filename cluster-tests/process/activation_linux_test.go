package process

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestSocketActivation: a POP serves the sockets that systemd passes to it,
// also clients that connected before it started.
func TestSocketActivation(t *testing.T) {
	needs.Declare(t, needs.Time)
	settings := filepath.Join(t.TempDir(), "edgeproxy.yaml")
	writeSettings := func(text string) {
		if err := os.WriteFile(settings, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	writeSettings("listen_addr: 192.0.2.1:1") // no address of this machine
	p := harness.NewPOP(t, harness.NoAffinity, "EDGEPROXY_LISTEN_ADDR=", "EDGEPROXY_CONFIG="+settings)
	var files []*os.File
	var addrs []string
	for range 2 {
		ln := harness.ListenAt(t, "127.0.0.1")
		defer ln.Close()
		f, err := ln.File()
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		files, addrs = append(files, f), append(addrs, ln.Addr().String())
	}
	early := harness.ClientsOf(addrs[0]).Connect(t, nil)
	p.Wrap = func(cmd *exec.Cmd) {
		cmd.Args = append([]string{"sh", "-c", `LISTEN_PID=$$ LISTEN_FDS=2 LISTEN_FDNAMES=listen:api exec "$0" "$@"`}, cmd.Args...)
		cmd.Path, cmd.ExtraFiles = "/bin/sh", files
	}
	p.Seed(t, harness.StartBackends(t, "sa")...)
	p.Start(t)
	if p.Listen != addrs[0] || p.API != addrs[1] {
		t.Errorf("it listens on %s and %s, want %s", p.Listen, p.API, strings.Join(addrs, " and "))
	}
	p.BackendFor(t, "")
	if n, err := early.Read(make([]byte, 100)); err != nil {
		t.Errorf("who connected before read %d bytes, %v; want a greeting", n, err)
	}

	early.Close() // or the drain waits for it

	// systemd, here the test, keeps the sockets open: a client that connects
	// while no POP runs is served by the next one.
	p.Stop(t)
	between := harness.ClientsOf(addrs[0]).Connect(t, nil)
	defer between.Close()
	p.Start(t)
	if n, err := between.Read(make([]byte, 100)); err != nil {
		t.Errorf("who connected in between read %d bytes, %v; want a greeting", n, err)
	}
	for range 20 {
		p.BackendFor(t, "")
	}

	// An upgrade passes the sockets on, too, even if the setting that they replace has changed.
	writeSettings("listen_addr: 192.0.2.1:2")
	p.Upgrade(t)
	for range 20 {
		p.BackendFor(t, "")
	}
}

// TestInheritedNothing: a POP refuses to start if HANDOVER_TO_EDGEPROXY is set,
// but no old process handed over its sockets. The error names the variable.
func TestInheritedNothing(t *testing.T) {
	needs.Declare(t, needs.Time)
	harness.NewPOP(t, "HANDOVER_TO_EDGEPROXY=listen").CheckStartFails(t, 1, "HANDOVER_TO_EDGEPROXY", "unset it")
}
