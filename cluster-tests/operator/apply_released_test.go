package operator

import (
	"fmt"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testaids/needs"
)

// releasedFile has what this version reads or stores in another way than 0.4, or refuses if it is new.
const releasedFile = `services:
  web: {website: true, mode: tcp, compress: false, error_page: sorry.html, idle_timeout_secs: 90, routes: {/api: {to: api}}}
  api: {routed: true, hard_limit: 9, fallback: spare}
  tcp: {send_to: "localhost:3000", early_data: false}
backends:
  web-1: {app: web, region: eu, addr: "127.0.0.1:3001"}
  api-1: {app: api, region: eu, addr: "127.0.0.1:3002"}
  api-2: {app: api, region: eu, addr: "127.0.0.1:3003", hard_limit: 0}
  spare: {app: spare, region: eu, addr: "127.0.0.1:3004"}
  listed: {pop: [%s], region: ap, addr: "127.0.0.1:3005"}
`

// TestReleasedFileHasNoDifference: a file that 0.4 has applied means the same after the upgrade, and a short file
// makes rows that a POP of 0.4 understands.
func TestReleasedFileHasNoDifference(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.PlanMesh(t, 2, "EDGEPROXY_HEALTH_CHECK=off")
	upgraded, old := m.POPs[0], m.POPs[1]
	current, released := upgraded.Program, harness.BuildCommit(t, "c6e47cdd")
	upgraded.Program, old.Program = released, released
	m.Start(t)
	file := writeMeshFile(t, fmt.Sprintf(releasedFile, old.Node))
	mustApply(t, upgraded, 0, file)
	exported := upgraded.MustRun(t, "export")

	upgraded.Stop(t)
	upgraded.Program = current
	upgraded.Start(t)
	harness.WaitForMesh(t, m.POPs...)
	want := strings.Replace(exported, ":3004\n", ":3004\n    hard_limit: 0\n", 1) // or a new mesh would give spare the limit of api
	want = strings.Replace(want, "  listed:\n", "  listed:\n    app: \"\"\n", 1)
	if got := upgraded.MustRun(t, "export"); got != want {
		t.Errorf("the export after the upgrade is\n%s\nwant\n%s", got, want)
	}
	for _, same := range []string{file, writeMeshFile(t, exported), writeMeshFile(t, upgraded.MustRun(t, "export", "--short"))} {
		mustApply(t, upgraded, 0, same, "--prune", "--dry-run")
	}

	pops := strings.Join(harness.SortedLines(old.Node+"\n"+upgraded.Node), ", ")
	entry := "  web:\n    pop: [" + pops + "]\n    addr: 127.0.0.1:3006\n"
	mustApply(t, upgraded, 0, writeMeshFile(t, "backends:\n"+entry))
	harness.ExpectWords(t, upgraded.MustRun(t, "export", "--short"), entry)
	harness.ExpectWords(t, upgraded.MustRun(t, "service", "set", "web", "--hard", "4"), "does not reach web-1:")
	old.WaitFor(t, func() error {
		if b := old.Backends(t)["web-"+old.Node]; b.HardLimit != 4 || b.Region != "us" {
			return fmt.Errorf("the backend of the old POP is %+v", b)
		}
		return nil
	})
}
