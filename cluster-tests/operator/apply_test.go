package operator

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func writeMeshFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "mesh.yaml")
	harness.Overwrite(t, path, []byte(text))
	return path
}

// mustApply runs "edgeproxy apply", and expects an exit code.
func mustApply(t *testing.T, p *harness.POP, wantCode int, args ...string) (applied api.Applied) {
	t.Helper()
	code, stdout, stderr := p.Run(t, append([]string{"apply", "--json"}, args...)...)
	if code != wantCode || code != 2 && json.Unmarshal([]byte(stdout), &applied) != nil {
		t.Fatalf("apply %v: exit code %d, want %d\n%.500s%s", args, code, wantCode, stdout, stderr)
	}
	return applied
}

// TestApplyInAMesh: a file that one POP applies serves clients at another one. It leaves registered backends alone, means
// the same however it was saved, and one undo takes it back.
func TestApplyInAMesh(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2, "EDGEPROXY_ALLOW_BACKENDS=127.0.0.0/8")
	a, b := m.POPs[0], m.POPs[1]
	old, next, agent := harness.StartBackend(t, "old", "sa"), harness.StartBackend(t, "next", "sa"), harness.StartBackend(t, "agent", "ap")
	mustApply(t, a, 0, writeMeshFile(t, fmt.Sprintf("backends: {old: {region: sa, addr: %s}}", old.Addr)))
	a.Register(t, agent, "")
	before := a.MustRequest(t, "GET", "/api/v1/export", "").Body
	if strings.Contains(before, "agent") {
		t.Errorf("the export has a registered backend:\n%s", before)
	}
	mustApply(t, a, 2, writeMeshFile(t, "backends: {agent: {region: sa, addr: 192.0.2.1:80}}"))

	text := fmt.Sprintf("# café\nbackends:\n  next:\n    region: sa\n    addr: %s\nclient_rules:\n  - clients: 192.0.2.0/24\n    action: deny\n", next.Addr)
	file := writeMeshFile(t, text)
	mustApply(t, a, 3, file, "--prune", "--dry-run")
	applied := mustApply(t, a, 0, file, "--prune")
	harness.Eventually(t, harness.WaitTimeout, func() error { return b.CheckBackend("200.160.2.3", "next") })
	harness.WaitForResult(t, "SELECT group_concat(id) FROM (SELECT id FROM backends ORDER BY id)", "agent,next", a, b)

	wide, _ := binary.Append([]byte{0xff, 0xfe}, binary.LittleEndian, utf16.Encode([]rune(text)))
	for _, saved := range []string{
		"\ufeff" + strings.ReplaceAll(text, "\n", "\r\n"), string(wide), strings.ReplaceAll(text, "é", "\xe9"),
	} {
		mustApply(t, b, 0, writeMeshFile(t, saved), "--prune", "--dry-run")
	}
	pasted := "services:\n  web: {}\nbackends:\n  a:\n    app: web\u00a0\n"
	if r := a.MustRequest(t, "POST", "/api/v1/apply?prune=true", pasted); !strings.Contains(r.Body, "line 5: has a no-break space") {
		t.Errorf("a no-break space: %d %s", r.Code, r.Body)
	}
	if r := a.MustRequest(t, "POST", "/api/v1/apply?prune=maybe", text); r.Code != http.StatusBadRequest {
		t.Errorf("an invalid parameter: %d %s", r.Code, r.Body)
	}
	mustApply(t, a, 2, writeMeshFile(t, text+strings.Repeat("#", api.MaxMeshFile)))

	harness.Eventually(t, harness.WaitTimeout, func() error { return b.RunCommand("undo", applied.Change, "--yes") })
	if after := b.MustRequest(t, "GET", "/api/v1/export", "").Body; after != before {
		t.Errorf("after the undo:\n%s\nbefore the apply:\n%s", after, before)
	}
}

// TestApplyKilled: a POP that is killed at any moment of an apply of 10,000 backends has all of them or none, and
// the history has them as one change.
func TestApplyKilled(t *testing.T) {
	needs.Declare(t, needs.CPU)
	n := harness.Rounds(1000, 10_000)
	var text strings.Builder
	text.WriteString("backends:\n")
	for i := range n {
		fmt.Fprintf(&text, "  b-%d: {app: web, region: eu, addr: 127.1.%d.%d:9}\n", i, i/250, 1+i%250)
	}
	file := writeMeshFile(t, text.String())
	p := harness.StartPOP(t, nil, "EDGEPROXY_HEALTH_CHECK=off")
	start := time.Now()
	mustApply(t, p, 0, file)
	took := time.Since(start)
	t.Logf("%d backends took %v", n, took)

	for _, part := range []time.Duration{15, 30, 45, 60, 80} {
		p := harness.StartPOP(t, nil, "EDGEPROXY_HEALTH_CHECK=off")
		process := p.Cmd.Process
		time.AfterFunc(took*part/100, func() { _ = process.Kill() }) // Wait notices if that fails
		p.Run(t, "apply", file)
		p.Wait(t, harness.WaitTimeout)
		p.Start(t)
		count := strings.TrimSpace(p.SQL(t, "SELECT count(*) FROM backends"))
		t.Logf("killed after %d %%: %s backends", part, count)
		if count == "0" {
			continue
		}
		harness.Eventually(t, harness.WaitTimeout, func() error {
			changes, err := harness.GetJSON[[]api.Change](p, "history")
			if count != fmt.Sprint(n) || err != nil || len(changes) != 1 || changes[0].Rows != n {
				return fmt.Errorf("%s backends in %d changes, %v", count, len(changes), err)
			}
			return nil
		})
	}
}
