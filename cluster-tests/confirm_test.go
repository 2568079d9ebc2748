package clustertests

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// cuttableSite is a mesh that serves the app web with a cache. The operator works at near, and far can be cut off.
type cuttableSite struct {
	*harness.Mesh
	near, far *harness.POP
	lines     *harness.Loopback
	version   atomic.Int64
}

// startCuttableSite starts n POPs. The app runs at the last one, which runs farProgram.
func startCuttableSite(t *testing.T, n int, farProgram string) *cuttableSite {
	m := harness.PlanMesh(t, n)
	s := &cuttableSite{Mesh: m, near: m.POPs[0], far: m.POPs[n-1], lines: harness.NewLoopback(t, 1, false)}
	s.far.Program = farProgram
	for _, p := range m.POPs {
		s.lines.Place(p)
		p.SetEnv("EDGEPROXY_PROXY_PROTOCOL", "off")
		p.SetEnv("EDGEPROXY_APP", "web")
	}
	m.Start(t)
	s.near.MustRun(t, "backend", "add", "web-1", "--app", "web", "--region", "eu", "--pop", s.far.Node, "--addr", startVersionedApp(t, &s.version))
	s.near.MustRun(t, "service", "add", "web", "--http", "--mode", "tcp", "--cache", "--wait", "30s")
	s.far.WaitFor(t, s.farServes(t, "/page", "version=0 "))
	return s
}

func (s *cuttableSite) cutOffFar(cut bool) {
	far := len(s.POPs) - 1
	for i := range far {
		_ = s.lines.Change(i, far, func(l *harness.Link) { l.Cut = cut }) // never fails on loopback
		_ = s.lines.Change(far, i, func(l *harness.Link) { l.Cut = cut })
	}
}

func (s *cuttableSite) farServes(t *testing.T, path, words string) func() error {
	return func() error { return newVisitor(t, s.far.Listen, false).check("http://localhost"+path, "", words) }
}

// expectExit runs a command with --json, checks its exit code and the words of its stderr, and returns that.
func expectExit(t *testing.T, p *harness.POP, command string, want int, words ...string) string {
	t.Helper()
	code, out, errs := p.Run(t, strings.Fields(command+" --json")...)
	_, reasons, _ := strings.Cut(errs, " POPs:\n")
	for line := range strings.SplitSeq(reasons, "\n") {
		if len(line) > 80 {
			t.Errorf("%s prints more than 80 columns: %s", command, line)
		}
	}
	errs = strings.ReplaceAll(errs, "\nedgeproxy:     ", " ")
	if code != want || !harness.ContainsAll(errs, words) || want != 2 && !json.Valid([]byte(out)) {
		t.Errorf("%s exits with %d, prints %q and says %q; want %d, JSON and %q", command, code, out, errs, want, words)
	}
	return errs
}

func TestConfirmedChangeHoldsAtOnce(t *testing.T) {
	t.Parallel()
	s := startCuttableSite(t, 2, harness.Binary)
	for i := range 5 {
		path := fmt.Sprint("/page-", i)
		newVisitor(t, s.far.Listen, false).expect(t, "http://localhost"+path, "", "200 OK")
		expectExit(t, s.near, "route set web "+path+" --allow 192.0.2.1 --wait 30s", 0)
		newVisitor(t, s.far.Listen, false).expect(t, "http://localhost"+path, "", "403 Forbidden")
	}
	expectExit(t, s.near, "service set web --private --wait 2m", 2, "up to 60s")
	expectExit(t, s.near, "service set web --private --wait 5s --db other.db", 2, "needs a running POP")
	if got := s.near.MustRequest(t, "POST", "/api/v1/confirm", `{"wait_ms":-1}`); got.Code != 400 {
		t.Errorf("a negative wait gets %d %s", got.Code, got.Body)
	}
	s.far.Stop(t)
	expectExit(t, s.near, "service set web --maintenance", 0, s.far.Node+": it was stopped")
}

func TestClosingNamesThePOPThatIsCutOff(t *testing.T) {
	t.Parallel()
	s, file := startCuttableSite(t, 3, harness.Binary), filepath.Join(t.TempDir(), "mesh.yaml")
	s.near.MustRun(t, "token", "add", "intern", "--role", "read")
	harness.Overwrite(t, file, []byte(s.near.MustRun(t, "export")))
	s.cutOffFar(true)
	named := s.far.Node + ": it does not answer"
	for _, command := range []string{"route set web /page --allow 192.0.2.1", "route remove web /page", "client deny 192.0.2.7",
		"token revoke intern", "service add db --private", "service remove db", "service set web --maintenance", "apply " + file + " --prune"} {
		if errs := expectExit(t, s.near, command, 0, named); strings.Contains(errs, s.POPs[1].Node+":") {
			t.Errorf("%s names a POP that has the change: %s", command, errs)
		}
	}
	undo := "undo " + s.near.LatestChange(t).Change
	for _, preview := range []string{undo, "apply " + file + " --dry-run"} {
		if _, _, errs := s.near.Run(t, strings.Fields(preview)...); strings.Contains(errs, named) {
			t.Errorf("%s writes nothing, but says %q", preview, errs)
		}
	}
	expectExit(t, s.near, undo+" --yes", 0, named)
	for _, p := range s.POPs[:2] { // the second command has nothing to write
		expectExit(t, p, "service set web --maintenance --wait 1s", 1, named, "is saved")
	}
	s.far.WaitFor(t, s.farServes(t, "/page", "200 OK"))
	s.cutOffFar(false)
	expectExit(t, s.near, "service set web --maintenance --wait 60s", 0)
	s.far.WaitFor(t, s.farServes(t, "/page", "503"))
}

func TestReleasedPOPConfirmsChanges(t *testing.T) {
	harness.SkipUnlessEnabled(t, "long") // it builds the released program
	t.Parallel()
	s := startCuttableSite(t, 2, harness.BuildCommit(t, "c6e47cdd"))
	if errs := expectExit(t, s.near, "route set web /page --allow 192.0.2.1", 0); strings.Contains(errs, s.far.Node) {
		t.Errorf("the old POP has the change, but the command says %q", errs)
	}
	s.far.WaitFor(t, s.farServes(t, "/page", "403"))
	expectExit(t, s.near, "client deny 192.0.2.7 --api "+s.far.APIAddr(), 0, "before 0.5")
	expectExit(t, s.near, "client deny 192.0.2.8 --wait 5s --api "+s.far.APIAddr(), 1, "before 0.5")
	for _, p := range s.POPs {
		expectExit(t, p, "cache purge web --wait 30s", 0)
	}
	s.near.Stop(t)
	expectNotified(t, s.near, false)
	s.near.Start(t)
	harness.WaitForMesh(t, s.POPs...)
	s.far.SQL(t, refuseRecords)
	awaitReason(t, s.near, "client deny 192.0.2.9", s.far.Node+": it is failing")
	s.cutOffFar(true)
	awaitReason(t, s.near, "service set web --maintenance", s.far.Node+": it does not answer")
}

// refuseRecords makes a database fail to store the record of a new row.
const refuseRecords = "CREATE TRIGGER no_more BEFORE INSERT ON crdt_rows BEGIN SELECT RAISE(ABORT, 'no more'); END"

// awaitReason repeats a command with --wait until it fails with the reason.
func awaitReason(t *testing.T, p *harness.POP, command, reason string) {
	t.Helper()
	p.WaitFor(t, func() error {
		if code, _, errs := p.Run(t, strings.Fields(command+" --wait 1s")...); code != 1 || !strings.Contains(errs, reason) {
			return fmt.Errorf("%s exits with %d and says %q, want 1 and %q", command, code, errs, reason)
		}
		return nil
	})
}

func TestClosingNamesABrokenDatabase(t *testing.T) {
	t.Parallel()
	m := harness.NewMesh(t, 2)
	near, far := m.POPs[0], m.POPs[1]
	near.MustRun(t, "service", "add", "db", "--private", "--wait", "30s")
	far.SQL(t, "ALTER TABLE backends RENAME COLUMN port TO door")
	awaitReason(t, near, "service set db --private", far.Node+": it cannot read its rows")
	near.SQL(t, refuseRecords+";"+harness.InsertSQL(harness.BackendRow("new", "sa", harness.RefusingAddr(t))))
	expectWords(t, string(near.MustRequest(t, "POST", "/api/v1/confirm", `{"wait_ms":100}`).Body), near.Node+" cannot send the change")
	near.Kill(t) // a stop would fail with such a database
	far.Kill(t)
}

func TestTokenCanRevokeItself(t *testing.T) {
	t.Parallel()
	p := harness.NewMesh(t, 1).POPs[0]
	token := strings.TrimSpace(p.MustRun(t, "token", "add", "anna", "--role", "admin"))
	expectExit(t, p, "token revoke anna --token "+token, 0, "cannot ask", "anna was revoked")
}
