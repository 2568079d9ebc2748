package sites

import (
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// cuttableSite is a mesh that serves the app web with a cache. The operator works at near, and far can be cut off.
type cuttableSite struct {
	*harness.Mesh
	near, far *harness.POP
	lines     *harness.Loopback
	version   atomic.Int64
}

// planCuttableSite returns n POPs that have not started.
func planCuttableSite(t *testing.T, n int) *cuttableSite {
	m := harness.PlanMesh(t, n)
	s := &cuttableSite{Mesh: m, near: m.POPs[0], far: m.POPs[n-1], lines: harness.NewLoopback(t, 1, false)}
	for _, p := range m.POPs {
		s.lines.Place(p)
		p.SetEnv("EDGEPROXY_PROXY_PROTOCOL", "off")
		p.SetEnv("EDGEPROXY_APP", "web")
	}
	return s
}

// startCuttableSite starts n POPs. The app runs at the last one.
func startCuttableSite(t *testing.T, n int) *cuttableSite {
	s := planCuttableSite(t, n)
	s.Start(t)
	s.near.MustRun(t, "backend", "add", "web-1", "--app", "web", "--region", "eu", "--pop", s.far.Node, "--addr", startVersionedApp(t, &s.version))
	s.near.MustRun(t, "service", "add", "web", "--http", "--mode", "tcp", "--cache", "--wait", "30s")
	waitForPage(t, s.far, "/page", "version=0 ")
	return s
}

func (s *cuttableSite) cutOffFar(cut bool) {
	far := len(s.POPs) - 1
	for i := range far {
		_ = s.lines.Change(i, far, func(l *harness.Link) { l.Cut = cut }) // never fails on loopback
		_ = s.lines.Change(far, i, func(l *harness.Link) { l.Cut = cut })
	}
}

// stopFar stops far, and waits until near knows that.
func (s *cuttableSite) stopFar(t *testing.T) {
	s.far.Stop(t)
	harness.ExpectExit(t, s.near, "cache purge web --tag none --wait 30s", 0, "empty cache: "+s.far.Node)
}

func TestConfirmedChangeHoldsAtOnce(t *testing.T) {
	needs.Declare(t, needs.Landing)
	s := startCuttableSite(t, 2)
	for i := range 5 {
		path := fmt.Sprint("/page-", i)
		harness.NewVisitor(t, s.far.Listen, false).Expect(t, "http://localhost"+path, "", "200 OK")
		harness.ExpectExit(t, s.near, "route set web "+path+" --allow 192.0.2.1 --wait 30s", 0)
		harness.NewVisitor(t, s.far.Listen, false).Expect(t, "http://localhost"+path, "", "403 Forbidden")
	}
	harness.ExpectExit(t, s.near, "service set web --private --wait 2m", 2, "up to 60s")
	harness.ExpectExit(t, s.near, "service set web --private --wait 5s --db other.db", 2, "needs a running POP")
	if got := s.near.MustRequest(t, "POST", "/api/v1/confirm", `{"wait_ms":-1}`); got.Code != 400 {
		t.Errorf("a negative wait gets %d %s", got.Code, got.Body)
	}
	s.stopFar(t)
	harness.ExpectExit(t, s.near, "service set web --maintenance", 0, s.far.Node+": it was stopped")
}

func TestClosingNamesThePOPThatIsCutOff(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Time)
	s, file := startCuttableSite(t, 3), filepath.Join(t.TempDir(), "mesh.yaml")
	s.near.MustRun(t, "token", "add", "intern", "--role", "read")
	harness.Overwrite(t, file, []byte(s.near.MustRun(t, "export")))
	s.cutOffFar(true)
	named := s.far.Node + ": it does not answer"
	// A change that drops a guard needs --force, because the listener is on loopback.
	for _, command := range []string{"route set web /page --allow 192.0.2.1", "route remove web /page --force", "client deny 192.0.2.7",
		"token revoke intern", "service add db --private", "service remove db", "service set web --maintenance", "apply " + file + " --prune --force"} {
		errs := harness.ExpectExit(t, s.near, command, 0, named)
		if needs.IsTimed(t) && strings.Contains(errs, s.POPs[1].Node+":") { // a POP has 2 s to confirm
			t.Errorf("%s names a POP that has the change: %s", command, errs)
		}
	}
	undo := "undo --force " + s.near.LatestChange(t).Change
	for _, preview := range []string{undo, "apply " + file + " --dry-run"} {
		if _, _, errs := s.near.Run(t, strings.Fields(preview)...); strings.Contains(errs, named) {
			t.Errorf("%s writes nothing, but says %q", preview, errs)
		}
	}
	harness.ExpectExit(t, s.near, undo+" --yes", 0, named)
	for i, p := range s.POPs[:2] { // the second command has nothing to write
		errs := harness.ExpectExit(t, p, "service set web --maintenance --wait 10s", 1, named, "is saved")
		if strings.Contains(errs, s.POPs[1-i].Node+":") {
			t.Errorf("the command names a POP that has the change: %s", errs)
		}
	}
	waitForPage(t, s.far, "/page", "200 OK")
	s.cutOffFar(false)
	harness.ExpectExit(t, s.near, "service set web --maintenance --wait 60s", 0)
	waitForPage(t, s.far, "/page", "503")
}

// refuseRecords makes a database fail to store the record of a new row.
const refuseRecords = "CREATE TRIGGER no_more BEFORE INSERT ON crdt_rows BEGIN SELECT RAISE(ABORT, 'no more'); END"

func TestClosingNamesABrokenDatabase(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2)
	m.NoBarrier = true
	near, far := m.POPs[0], m.POPs[1]
	near.MustRun(t, "service", "add", "db", "--private", "--wait", "30s")
	far.SQL(t, "ALTER TABLE backends RENAME COLUMN port TO door")
	harness.AwaitReason(t, near, "service set db --private", far.Node+": it cannot read its rows")
	near.SQL(t, refuseRecords+";"+harness.InsertSQL(harness.BackendRow("new", "sa", harness.RefusingAddr(t))))
	harness.ExpectWords(t, string(near.MustRequest(t, "POST", "/api/v1/confirm", `{"wait_ms":100}`).Body), near.Node+" cannot send the change")
	near.Kill(t) // a stop would fail with such a database
	far.Kill(t)
}

func TestTokenCanRevokeItself(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewMesh(t, 1).POPs[0]
	token := strings.TrimSpace(p.MustRun(t, "token", "add", "anna", "--role", "admin"))
	harness.ExpectExit(t, p, "token revoke anna --token "+token, 0, "cannot ask", "anna was revoked")
}

func TestWaitNamesAPOPThatCannotStore(t *testing.T) {
	needs.Declare(t, needs.Time)
	s := startCuttableSite(t, 2)
	s.far.SQL(t, refuseRecords)
	harness.AwaitReason(t, s.near, "client deny 192.0.2.9", s.far.Node+": it cannot store changes")
}
