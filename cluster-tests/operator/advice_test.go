package operator

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestWarnsOfWhatWasNotMeant: edgeproxy warns of valid changes that do something else than
// in other load balancers, or than the operator probably expects.
func TestWarnsOfWhatWasNotMeant(t *testing.T) {
	needs.Declare(t, needs.Time)
	b := harness.StartBackend(t, "b", "us")
	p := harness.StartPOP(t, []harness.Row{b.Row()}, append(harness.TrustProxyHeaders, harness.NoAffinity, harness.NoHealthChecks, "EDGEPROXY_REGION=us", "EDGEPROXY_DENY_CLIENTS=8.8.8.0/24")...)
	says := func(want string, args ...string) {
		t.Helper()
		if _, out, errs := p.Run(t, args...); !strings.Contains(out+errs, want) || want == "" && errs != "" {
			t.Errorf("%s: want %q in %q and %q", strings.Join(args, " "), want, out, errs)
		}
	}
	says("", "backend", "add", "known", "--region", "eu", "--addr", b.Addr.String())
	says("region uss has no POP", "backend", "add", "typo", "--region", "uss", "--addr", b.Addr.String())
	says("edgeproxy backend drain", "backend", "set", "b", "--weight", "0")
	says("", "backend", "set", "b", "--weight", "2")
	for values, want := range map[string]string{
		"region: eu, weight: 0": "weight 0 counts as 1", "region: ue": "region ue has no POP", "region: uss": "backend new counts as far", "region: eu-fra": "",
	} {
		file := filepath.Join(t.TempDir(), "mesh.yaml")
		if err := os.WriteFile(file, fmt.Appendf(nil, "backends: {new: {addr: '%s', %s}}", b.Addr, values), 0o600); err != nil {
			t.Fatal(err)
		}
		says(want, "apply", file, "--fail-on-warning")
	}
	p.SQL(t, "UPDATE backends SET weight=0 WHERE id='known'")
	p.ExpectLog(t, "weight 0 counts as 1", "known")
	says("weight 0 counts as 1", "status")

	says("8.8.8.8 (US, region us) is refused by this POP's deny_clients", "explain", "8.8.8.8")
	says("73.5.1.8 (US, region us) goes to b", "explain", "73.5.1.8")
}

func TestBackendSetWaitsForTheNewAddressAndNamesItsUndo(t *testing.T) {
	needs.Declare(t, needs.Time)
	blue, green := harness.StartBackend(t, "blue", "us"), harness.StartBackend(t, "green", "us")
	p := harness.StartPOP(t, []harness.Row{blue.Row()}, "EDGEPROXY_REGION=us", "EDGEPROXY_HEALTH_CHECK=tcp interval=1s")
	code, out, errs := p.Run(t, "backend", "set", "blue", "--addr", harness.FreeAddress(t), "--wait", "500ms")
	_, undo, hasUndo := strings.Cut(strings.TrimSpace(out), "to undo this change: edgeproxy ")
	if code != 1 || !hasUndo || !strings.Contains(errs, "is not up after") {
		t.Fatalf("a dead port: exit code %d, %q and %q", code, out, errs)
	}
	p.MustRun(t, append(strings.Fields(undo), "--yes")...)
	harness.ExpectOutput(t, p, "backend list", blue.Addr.String())

	toGreen := []string{"backend", "set", "blue", "--addr", green.Addr.String(), "--wait", "60s"}
	harness.ExpectWords(t, p.MustRun(t, toGreen...), "to undo this change")
	if out := p.MustRun(t, toGreen...); strings.Contains(out, "undo") {
		t.Errorf("a command that changes nothing offers an undo: %s", out)
	}

	p.MustRun(t, "backend", "add", "spare", "--region", "us", "--addr", blue.Addr.String())
	p.MustRun(t, "backend", "drain", "spare")
	harness.ExpectOutput(t, p, "status", "1 up, 1 draining")
}
