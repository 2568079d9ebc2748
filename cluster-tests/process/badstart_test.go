package process

import (
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestBadSettings: a POP with an invalid setting ends with exit code 2 and says
// what is wrong, where, and what to do.
func TestBadSettings(t *testing.T) {
	needs.Declare(t, needs.Time)
	for _, c := range []struct {
		name  string
		args  []string
		env   []string
		yaml  string
		words []string
	}{
		{name: "unknown flag", args: []string{"--regoin", "us"}, words: []string{"--regoin", "did you mean --region?"}},
		{name: "unknown flag of serve", args: []string{"serve", "--lissten=:0"}, words: []string{"--lissten", "did you mean --listen?"}},
		{name: "unknown command", args: []string{"sevre"}, words: []string{`unknown command "sevre"`, "serve"}},
		{name: "unknown YAML key", yaml: "regoin: us\n", words: []string{"regoin in ", "edgeproxy.yaml, line 1", "unknown key", "did you mean region?"}},
		{name: "broken YAML", yaml: "region: us\n\tlisten_addr: :0\n", words: []string{"edgeproxy.yaml", "line 2"}},
		{name: "no such YAML file", args: []string{"--config", "nothing.yaml"}, words: []string{"--config", "nothing.yaml"}},
		{name: "bad number", env: []string{"EDGEPROXY_DRAIN_SECS=soon"}, words: []string{"EDGEPROXY_DRAIN_SECS", `"soon"`}},
		{name: "bad duration", env: []string{"EDGEPROXY_BINDING_TTL_SECS=10m"}, words: []string{"EDGEPROXY_BINDING_TTL_SECS", "600"}},
		{name: "bad region", env: []string{"EDGEPROXY_REGION=middle earth"}, words: []string{"EDGEPROXY_REGION", "middle earth"}},
		{name: "address without a port", env: []string{"EDGEPROXY_LISTEN_ADDR=8080"}, words: []string{"EDGEPROXY_LISTEN_ADDR", ":8080"}},
		{name: "PROXY header from nobody", env: []string{"EDGEPROXY_PROXY_PROTOCOL=on"}, words: []string{"EDGEPROXY_PROXY_PROTOCOL", "EDGEPROXY_TRUSTED_PROXIES"}},
		{name: "API for all without a token", env: []string{"EDGEPROXY_API_ADDR=0.0.0.0:0"}, words: []string{"EDGEPROXY_API_ADDR", "not loopback", "EDGEPROXY_API_TOKEN"}},
		{name: "API for all IPv6 without a token", env: []string{"EDGEPROXY_API_ADDR=[::]:0"}, words: []string{"EDGEPROXY_API_ADDR", "not loopback", "EDGEPROXY_API_TOKEN"}},
		{name: "API without a host", env: []string{"EDGEPROXY_API_ADDR=:0"}, words: []string{"EDGEPROXY_API_ADDR", "not loopback", "EDGEPROXY_API_TOKEN"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := harness.NewPOP(t, c.env...)
			p.Args = c.args
			if c.yaml != "" {
				file := p.Dir + "/edgeproxy.yaml"
				harness.Overwrite(t, file, []byte(c.yaml))
				p.Args = []string{"--config", file}
			}
			p.CheckStartFails(t, 2, c.words...)
			if _, err := os.Stat(p.DB); err == nil {
				t.Error("it made a database before it looked at its settings")
			}
		})
	}
}

// TestUnknownVariable: an unknown variable is only a warning, because the
// environment of other versions must keep working.
func TestUnknownVariable(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, nil, "EDGEPROXY_REGOIN=us", "EDGEPROXY_TLS_ENABLED=true")
	for _, words := range [][]string{{"EDGEPROXY_REGOIN", "did you mean EDGEPROXY_REGION?"}, {"EDGEPROXY_TLS_ENABLED", "ignored"}} {
		p.ExpectLog(t, append(words, `"level":"warn"`)...)
	}
}

// TestAddressInUse: if a configured address is in use, the POP ends with an
// error that names the setting.
func TestAddressInUse(t *testing.T) {
	needs.Declare(t, needs.Time)
	ln := harness.Listen(t)
	defer ln.Close()
	addr := ln.Addr().String()
	for name, c := range map[string]struct {
		args, env []string
		word      string
	}{
		"variable":     {nil, []string{"EDGEPROXY_LISTEN_ADDR=" + addr}, "EDGEPROXY_LISTEN_ADDR"},
		"flag":         {[]string{"--listen", addr}, nil, "--listen"},
		"API variable": {nil, []string{"EDGEPROXY_API_ADDR=" + addr}, "EDGEPROXY_API_ADDR"},
		"gossip":       {nil, []string{"EDGEPROXY_GOSSIP_ADDR=" + addr}, "EDGEPROXY_GOSSIP_ADDR"},
		"sync":         {nil, []string{"EDGEPROXY_SYNC_ADDR=" + addr}, "EDGEPROXY_SYNC_ADDR"},
		"API flag":     {[]string{"serve", "--api", addr}, nil, "--api"},
	} {
		p := harness.NewPOP(t, c.env...)
		p.Args = c.args
		p.CheckStartFails(t, 1, c.word, addr, "in use")
		if t.Failed() {
			t.Fatalf("%s", name)
		}
	}
	p := harness.NewPOP(t, "EDGEPROXY_LISTEN_ADDR=192.0.2.1:0")
	p.CheckStartFails(t, 1, "EDGEPROXY_LISTEN_ADDR", "192.0.2.1", "assign")
}

// TestDefaultPortsMove: if a default port is in use, the POP takes another one and logs both.
func TestDefaultPortsMove(t *testing.T) {
	needs.Declare(t, needs.Time)
	for _, addr := range []string{"0.0.0.0:8080", "127.0.0.1:8180", "127.0.0.1:7946", "127.0.0.1:7947"} {
		var ln net.Listener
		err := harness.WaitFor(5*time.Second, func() (err error) { // a program that is about to end may have it
			ln, err = net.Listen("tcp", addr)
			return err
		})
		if err == nil { // otherwise another program uses the port, which is just as good
			defer ln.Close()
		}
	}
	p := harness.StartPOP(t, harness.StartBackends(t, "sa"), "EDGEPROXY_LISTEN_ADDR=", "EDGEPROXY_API_ADDR=", "EDGEPROXY_GOSSIP_ADDR=", "EDGEPROXY_SYNC_ADDR=")
	for _, words := range [][]string{
		{"listen_addr", "0.0.0.0:8080", p.Listen}, {"api_addr", "127.0.0.1:8180", p.API},
		{"gossip_addr", "127.0.0.1:7946", p.Gossip}, {"sync_addr", "127.0.0.1:7947", p.Sync},
	} {
		p.ExpectLog(t, append(words, `"level":"warn"`, "default port is taken")...)
	}
	if got := p.BackendFor(t, ""); got != "sa-1" {
		t.Errorf("a client went to %q", got)
	}
}

// TestBadDatabase: serve and check refuse a file that is no usable routing
// database, say why, and do not change it.
func TestBadDatabase(t *testing.T) {
	needs.Declare(t, needs.Time)
	for name, c := range map[string]struct {
		make  func(t *testing.T, p *harness.POP)
		words []string
	}{
		"missing directory": {func(_ *testing.T, p *harness.POP) {
			p.DB = p.Dir + "/no/such/routing.db"
			p.Env = append(p.Env, "EDGEPROXY_DB_PATH="+p.DB)
		}, []string{"no/such", "does not exist", "mkdir -p"}},
		"not SQLite": {func(t *testing.T, p *harness.POP) { harness.Overwrite(t, p.DB, []byte(strings.Repeat("hello ", 999))) }, []string{"not a valid SQLite database", "EDGEPROXY_DB_PATH"}},
		"short text": {func(t *testing.T, p *harness.POP) { harness.Overwrite(t, p.DB, []byte("hello")) }, []string{"not a valid SQLite database", "EDGEPROXY_DB_PATH"}},
		"truncated": {func(t *testing.T, p *harness.POP) {
			p.Seed(t, harness.BackendRow("a", "sa", harness.RefusingAddr(t)))
			harness.Truncate(t, p.DB, 6000)
		}, []string{"restore it from a backup"}},
		"a directory":   {func(t *testing.T, p *harness.POP) { harness.Mkdir(t, p.DB) }, []string{"not a regular file"}},
		"newer":         {func(t *testing.T, p *harness.POP) { harness.Rename(t, p.MakeNewerDB(t), p.DB) }, []string{"version 99", "newer"}},
		"another shape": {func(t *testing.T, p *harness.POP) { harness.Rename(t, p.MakeIncompleteDB(t), p.DB) }, []string{"backends lacks wg_ip, healthy", "ALTER TABLE"}},
		"id is no key": {func(t *testing.T, p *harness.POP) {
			harness.RunSQL(t, p.DB, "CREATE TABLE backends (id TEXT, app, region, wg_ip, port, healthy, weight, soft_limit, hard_limit, deleted)")
		}, []string{"PRIMARY KEY"}},
	} {
		t.Run(name, func(t *testing.T) {
			p := harness.NewPOP(t)
			c.make(t, p)
			before, _ := os.ReadFile(p.DB)
			if code, out, errs := p.Run(t, "check"); code != 2 || !strings.Contains(out, p.DB) || !strings.Contains(out, c.words[0]) {
				t.Errorf("check: %d %q %q", code, out, errs)
			}
			p.CheckStartFails(t, 1, append(c.words, p.DB)...)
			if after, _ := os.ReadFile(p.DB); string(after) != string(before) {
				t.Error("the file is not what it was")
			}
			if _, err := os.Stat(p.DB + ".pop"); err == nil {
				t.Error("an address file was left behind")
			}
		})
	}
}

// TestEmptyDatabase: an empty file, or one without the table backends, becomes a routing database.
func TestEmptyDatabase(t *testing.T) {
	needs.Declare(t, needs.Time)
	for name, fill := range map[string]func(*harness.POP){
		"empty":        func(p *harness.POP) { harness.Overwrite(t, p.DB, nil) },
		"other tables": func(p *harness.POP) { harness.Rename(t, p.MakeDBWithoutTable(t), p.DB) },
		"missing":      func(*harness.POP) {},
	} {
		p := harness.NewPOP(t, harness.NoHealthChecks)
		t.Log(name)
		fill(p)
		p.Start(t)
		p.SQL(t, harness.InsertSQL(harness.BackendRow("a", "sa", harness.RefusingAddr(t))))
		waitForBackendsUp(t, p, 1)
	}
}

// TestReadOnlyDatabase: a POP serves a read-only database, and refuses changes with the reason.
func TestReadOnlyDatabase(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t, harness.NoAffinity)
	p.Seed(t, harness.StartBackends(t, "sa")...)
	harness.MakeReadOnly(t, p)
	addr := harness.FreeAddress(t) // known in advance, because the POP cannot write its address file
	apiAddr := harness.FreeAddress(t)
	p.Env = append(p.Env, "EDGEPROXY_LISTEN_ADDR="+addr, "EDGEPROXY_API_ADDR="+apiAddr)
	p.Launch(t)
	p.Listen, p.API = addr, apiAddr
	harness.Eventually(t, harness.WaitTimeout, p.CheckReady)
	if got := p.BackendFor(t, ""); got != "sa-1" {
		t.Errorf("a client went to %q", got)
	}
	p.ExpectLog(t, `"level":"warn"`, "read-only")
	if a := p.MustRequest(t, "PATCH", "/api/v1/backends/sa-1", `{"weight":5}`); a.Code != 503 || !strings.Contains(a.Body, "read-only") {
		t.Errorf("a change by API: %+v, want 503 and the reason", a)
	}
}
