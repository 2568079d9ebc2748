package process

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestCheckAgreesWithServe: check fails with the error of serve, and writes nothing beside the database.
func TestCheckAgreesWithServe(t *testing.T) {
	needs.Declare(t, needs.Time)
	ln := harness.Listen(t)
	defer ln.Close()
	taken := ln.Addr().String()
	for name, c := range map[string]struct{ env, file, want string }{
		"root of the authority": {env: "EDGEPROXY_ACME_CA=/no/root.pem", want: "/no/root.pem"},
		"port for clients":      {env: "EDGEPROXY_LISTEN_ADDR=" + taken, want: "the address is in use"},
		"port for gossip":       {env: "EDGEPROXY_GOSSIP_ADDR=" + taken, want: "EDGEPROXY_GOSSIP_ADDR"},
		"directory":             {env: "EDGEPROXY_DB_PATH=/no/routing.db", want: "/no/routing.db"},
		"key of the POP":        {env: "EDGEPROXY_REGION=eu", file: "routing.db.key", want: "this POP's identity key"},
	} {
		p := harness.NewPOP(t, c.env)
		files := 0
		if c.file != "" {
			if err := os.WriteFile(filepath.Join(p.Dir, c.file), []byte("no key"), 0o600); err != nil {
				t.Fatal(err)
			}
			files++
		}
		if code, out, errs := p.Run(t, "check"); code != 2 || !strings.Contains(out, c.want) || strings.Contains(out, "edgeproxy-check") {
			t.Errorf("%s: exit code %d: %s%s", name, code, out, errs)
		}
		if found, _ := os.ReadDir(p.Dir); len(found) != files {
			t.Errorf("%s: check has left %v", name, found)
		}
		p.CheckStartFails(t, 1, c.want)
	}
}

// TestCheckBeforeRestart: check needs no database, and the ports of the running POP count as free. Those of
// other programs do not.
func TestCheckBeforeRestart(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t, "EDGEPROXY_LISTEN_ADDR="+harness.FreeAddress(t))
	if out := p.MustRun(t, "check"); !strings.Contains(out, "no database yet") {
		t.Errorf("before the first start: %s", out)
	}
	p.Start(t)
	p.MustRun(t, "check")
	taken := harness.Listen(t)
	defer taken.Close()
	if code, out, _ := p.Run(t, "check", "--listen", taken.Addr().String()); code != 2 || !strings.Contains(out, "in use") {
		t.Errorf("with a port that is taken: exit code %d: %s", code, out)
	}
}
