package process

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestHangup: on SIGHUP the POP applies changed settings, and logs those that need
// a restart. If the file is broken, all settings stay. No connection is cut.
func TestHangup(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t, append(harness.TrustProxyHeaders, harness.NoAffinity, "EDGEPROXY_LOG_LEVEL=", "EDGEPROXY_REGION=")...)
	config := p.Dir + "/edgeproxy.yaml"
	write := func(text string) { harness.Overwrite(t, config, []byte(text)) }
	write("region: us\n")
	p.Args = []string{"serve", "--config", config}
	p.Seed(t, harness.StartBackends(t, "us", "eu")...)
	p.Start(t)
	open := p.ConnectToBackend(t, "197.248.0.1")
	if open.Backend != "us-1" {
		t.Fatalf("a Kenyan goes to %s before", open.Backend)
	}
	p.BackendFor(t, "197.248.0.1")
	if err := p.Log.CheckLine(`"message":"connection"`); err == nil {
		t.Error("connections are logged although nobody asked for it")
	}

	write("region: us\naccess_log: true\ncountries:\n  KE: eu\n")
	p.Reload(t, "configuration reloaded")
	if err := p.CheckBackend("197.248.0.1", "eu-1"); err != nil {
		t.Errorf("after countries changed: %v", err)
	}
	p.ExpectLog(t, `"level":"info"`, `"message":"connection"`, `"country":"KE"`, `"backend":"eu-1"`)

	write("region: eu\nlisten_addr: 127.0.0.1:1\naccess_log: true\n")
	p.Reload(t, "configuration reloaded")
	// The listen address comes from the environment, which has precedence over the file.
	p.ExpectLog(t, "changed setting needs a restart", `"setting":"region"`, config)
	if err := p.Log.CheckLine("changed setting needs a restart", `"setting":"listen_addr"`); err == nil {
		t.Error("the log names a setting that did not change")
	}
	if err := p.CheckBackend("197.248.0.1", "us-1"); err != nil {
		t.Errorf("after countries were removed: %v", err)
	}

	for _, broken := range []string{"regoin: us\n", "region: [us\n", "countries: {KE: middle earth}\n", "\x00\xff"} {
		write(broken)
		p.Reload(t, `"level":"error"`, "configuration not reloaded", config)
	}
	if err := os.Remove(config); err != nil {
		t.Fatal(err)
	}
	p.Reload(t, `"level":"error"`, "configuration not reloaded", config)
	open.CheckAlive(t)
	if err := p.CheckBackend("197.248.0.1", "us-1"); err != nil {
		t.Errorf("after broken files: %v", err)
	}
}

// TestKillAndRestart: after kill -9 the POP still has its name and all acknowledged
// changes. Until it runs again, commands report that the process in its address
// file has ended.
func TestKillAndRestart(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, harness.StartBackends(t, "sa"))
	for round := range 3 {
		name, pid := p.Node, p.PID
		id, addr := fmt.Sprintf("by-api-%d", round), harness.RefusingAddr(t).String()
		if a := p.MustRequest(t, "POST", "/api/v1/backends", `{"id":"`+id+`","region":"us","addr":"`+addr+`"}`); a.Code != 201 {
			t.Fatalf("POST: %+v", a)
		}
		p.SQL(t, fmt.Sprintf("UPDATE backends SET weight=%d WHERE id='sa-1'", 100+round))
		p.Kill(t)

		if code, _, errs := p.Run(t, "status"); code != 1 || !strings.Contains(errs, "routing.db.pop") || !strings.Contains(errs, fmt.Sprint(pid)) {
			t.Errorf("status of a dead POP: %d %q, want the file and the process that it names", code, errs)
		}
		if code, _, errs := p.Run(t, "healthcheck"); code != 1 || errs == "" {
			t.Errorf("healthcheck of a dead POP: %d %q", code, errs)
		}
		if got := strings.TrimSpace(p.SQL(t, "PRAGMA integrity_check")); got != "ok" {
			t.Errorf("integrity_check: %s", got)
		}

		p.Start(t)
		if p.Node != name || p.PID == pid {
			t.Errorf("came back as %s (pid %d), was %s (pid %d)", p.Node, p.PID, name, pid)
		}
		b := p.Backends(t)
		if b[id].Addr != addr || b["sa-1"].Weight != int64(100+round) || len(b) != 2+round {
			t.Errorf("after kill -9 the backends are %+v", b)
		}
		if code, out, errs := p.Run(t, "status"); code != 0 || !strings.Contains(out, name) {
			t.Errorf("status: %d %q %q", code, out, errs)
		}
		if got := p.BackendFor(t, ""); got != "sa-1" {
			t.Errorf("a client went to %q", got)
		}
	}
}

// TestSecondDaemon: a second edgeproxy on the same database names the process that
// has it, and exits. The first is not disturbed.
func TestSecondDaemon(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, harness.StartBackends(t, "sa"))
	open := p.ConnectToBackend(t, "")
	second := harness.NewPOP(t, "EDGEPROXY_DB_PATH="+p.DB)
	second.CheckStartFails(t, 1, "database in use", p.Node, fmt.Sprintf("pid %d", p.PID), p.DB, "EDGEPROXY_DB_PATH")
	open.CheckAlive(t)
	if err := p.FindAddresses(); err != nil {
		t.Errorf("the address file of the first: %v", err)
	}
	if err := p.CheckReady(); err != nil {
		t.Error(err)
	}
	p.Kill(t)
	p.Start(t) // the lock of a killed process does not stop the next one
}
