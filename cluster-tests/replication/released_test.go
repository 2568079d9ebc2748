package replication

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// releasesDir has one directory for each released format; its README describes the files.
const releasesDir = "../testdata/released"

// releaseTime is the time on the clocks of the POPs that write a release. It is
// long before any machine opens their files, because a record from the future would
// be quarantined.
var releaseTime = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// clockAt returns the variable that sets the mesh time of a POP to about this time.
func clockAt(now time.Time) string { return fmt.Sprintf("CLUSTERTESTS_SKEW=%s", time.Until(now)) }

// planReleased returns two POPs that are not started, with the settings for writing a
// release and for opening its files.
func planReleased(t *testing.T, more ...string) *harness.Mesh {
	t.Helper()
	m := harness.PlanMesh(t, 2, append(more, "EDGEPROXY_WG=netstack", "EDGEPROXY_WG_ENDPOINT=none", "EDGEPROXY_HEARTBEAT_TTL_SECS=86400", harness.NoHealthChecks)...)
	for _, p := range m.POPs {
		p.SetEnv("EDGEPROXY_WG_PORT", strconv.Itoa(harness.FreeUDP(t)))
		p.SetEnv("EDGEPROXY_HTTP_ADDR", "off")
		p.SetEnv("EDGEPROXY_ACME_DIRECTORY", "https://"+harness.RefusingAddr(t).String()+"/directory") // an expired certificate is ordered again
	}
	return m
}

// quarantinedRow is the row whose record waits in the quarantine of a released POP.
const quarantinedRow = "backends/of-2262"

// addFaultyService adds a service that each release has. Only SQL can add it: apply accepts it if it exists, but not as new.
const addFaultyService = "INSERT INTO services (app, listen, mode, sni, alpn) VALUES ('listens-nowhere', ':443', 'tcp', 'www.example.com', 'h2');"

// release is one directory of testdata/released.
type release struct{ dir string }

// forEachRelease runs a subtest for each release that has this file.
func forEachRelease(t *testing.T, file string, test func(*testing.T, release)) {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(releasesDir, "*", file))
	if err != nil || len(paths) == 0 {
		t.Fatalf("no release in %s has %s: %v", releasesDir, file, err)
	}
	for _, path := range paths {
		r := release{filepath.Dir(path)}
		t.Run(filepath.Base(r.dir), func(t *testing.T) { test(t, r) })
	}
}

func readFile(t testing.TB, path string) []byte {
	t.Helper()
	body, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return body
}

// text returns a file of the release.
func (r release) text(t testing.TB, name string) string {
	t.Helper()
	return string(readFile(t, filepath.Join(r.dir, name)))
}

// unzip returns the content of a compressed file of the release.
func (r release) unzip(t testing.TB, name string) []byte {
	t.Helper()
	unzipped, err := gzip.NewReader(strings.NewReader(r.text(t, name)))
	if err != nil {
		t.Fatal(err)
	}
	body, err := io.ReadAll(unzipped)
	if err != nil {
		t.Fatal(err)
	}
	return body
}

// unpack writes the files of a released POP, with their modes, to dir. It returns the path of the database.
func (r release) unpack(t testing.TB, name, dir string) (db string) {
	t.Helper()
	for files := tar.NewReader(bytes.NewReader(r.unzip(t, name+".tar.gz"))); ; {
		file, err := files.Next()
		if errors.Is(err, io.EOF) {
			return filepath.Join(dir, "routing.db")
		}
		if err != nil {
			t.Fatal(err)
		}
		var body bytes.Buffer
		if _, err := io.Copy(&body, files); err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, filepath.Base(file.Name))
		if err := errors.Join(os.WriteFile(path, body.Bytes(), 0o600), os.Chmod(path, file.FileInfo().Mode())); err != nil {
			t.Fatal(err)
		}
	}
}

// TestReleased opens the files of every release with today's program: those of a POP that
// was killed, and those of one that was stopped. Rows, records, names and keys are what
// the released program left. A row that was deleted while one POP was stopped is deleted
// there, too. The files keep their format.
func TestReleased(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Time)
	forEachRelease(t, "rows.sql", testReleased)
}

func testReleased(t *testing.T, r release) {
	needs.Declare(t)
	m := planReleased(t)
	killed, stopped := m.POPs[0], m.POPs[1]
	stopped.SetEnv("EDGEPROXY_JOIN", "") // each alone at first, so that neither gets from the other what it has lost
	for name, p := range map[string]*harness.POP{"killed": killed, "stopped": stopped} {
		p.SetEnv("EDGEPROXY_CLUSTER_KEY", strings.TrimSpace(r.text(t, "cluster.key")))
		p.Token = harness.NewKey()
		p.SetEnv("EDGEPROXY_API_TOKEN", p.Token)
		r.unpack(t, name, p.Dir)
	}
	harness.StartAll(t, m.POPs...)
	r.checkData(t, "killed", killed)
	r.checkData(t, "stopped", stopped)
	if t.Failed() {
		return
	}
	isV1 := filepath.Base(r.dir) == "v1" // it has no tokens, rules, certificates or history
	if !isV1 {
		for _, p := range m.POPs {
			r.checkAccess(t, p)
			r.checkCertificate(t, p)
		}
	}

	for _, p := range m.POPs {
		p.SQL(t, "UPDATE backends SET weight = weight+1 WHERE id = 'static'; DELETE FROM backends WHERE id IS NULL") // such a row is not replicated, so the POPs would differ
	}
	harness.StopAll(t, stopped)
	stopped.SetEnv("EDGEPROXY_JOIN", m.SeedAddr())
	stopped.Start(t)
	harness.WaitForMesh(t, m.POPs...)
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	harness.WaitForResult(t, "SELECT id FROM backends WHERE id IN ('static', 'deleted')", "static", m.POPs...)
	if !isV1 {
		checkReleasedHistory(t, killed)
	}
	for _, p := range m.POPs {
		format := "user_version|" + strings.TrimSpace(p.SQL(t, "PRAGMA user_version"))
		if len(harness.LinesWith(r.text(t, "killed.txt"), format)) == 0 {
			t.Errorf("today's program has written %s: the released one cannot open the file any more", format)
		}
	}
}

// checkData checks that a POP has all that its files held when the released program wrote them.
func (r release) checkData(t *testing.T, name string, p *harness.POP) {
	t.Helper()
	want := r.text(t, name+".txt")
	got := p.SQL(t, r.text(t, "rows.sql"))
	for _, line := range missingLines(want, got) {
		t.Errorf("the POP that was %s lost: %s", name, line)
	}
	for _, line := range missingLines(got, want) {
		t.Errorf("the POP that was %s has instead, or besides: %s", name, line)
	}
	expectAllRows(t, r.unpack(t, name, t.TempDir()), p.DB, changedByStart)
	if t.Failed() {
		return
	}
	p.ExpectLog(t, "the configured cluster key was removed by a rotation") // so it has read the keyring
	four, six := p.OverlayAddrs(t)                                         // waits until the device is up
	device, err := p.WG()
	if err != nil {
		t.Fatal(err)
	}
	own := harness.LinesWith(want, "wg_pops|"+p.Node+"|")
	if len(own) != 1 || !harness.ContainsAll(own[0], []string{device.PublicKey, four.String(), six.String()}) {
		t.Errorf("the POP that was %s lost its WireGuard key or address: it has %s, %s and %s, want those of %q", name, device.PublicKey, four, six, own)
	}
	waiting, err := harness.GetJSON[[]api.Quarantined](p, "quarantine")
	if err != nil || len(waiting) != 1 || waiting[0].Row != quarantinedRow {
		t.Errorf("the POP that was %s lost its quarantine: %+v, %v; want %s", name, waiting, err, quarantinedRow)
	}
}

// checkAccess checks that the tokens and client rules of the release are in force.
func (r release) checkAccess(t *testing.T, p *harness.POP) {
	t.Helper()
	for _, c := range []struct {
		token, method, path string
		want                int
	}{
		{"reader", "GET", "backends", http.StatusOK},
		{"reader", "DELETE", "backends/static", http.StatusForbidden},
		{"agent", "DELETE", "services/myapp", http.StatusForbidden},
		{"revoked", "GET", "backends", http.StatusUnauthorized},
	} {
		header := "Authorization: Bearer " + strings.TrimSpace(r.text(t, c.token+".token"))
		if a := p.MustRequest(t, c.method, "/api/v1/"+c.path, "", header); a.Code != c.want {
			t.Errorf("%s %s with the token %s: %d %s, want %d", c.method, c.path, c.token, a.Code, a.Body, c.want)
		}
	}
	if _, out, errs := p.Run(t, "explain", "203.0.113.8"); !strings.Contains(out+errs, "203.0.113.0/24") {
		t.Errorf("explain does not name the rule that denies the client: %s%s", out, errs)
	}
}

// checkCertificate checks that a POP serves the certificate in its files, without another
// POP and without an authority.
func (r release) checkCertificate(t *testing.T, p *harness.POP) {
	t.Helper()
	const name = "lasting.example.com"
	block, _ := pem.Decode([]byte(p.SQL(t, "SELECT chain FROM certs WHERE names = '"+name+"'")))
	if block == nil {
		t.Fatalf("%s has no certificate for %s", p.Node, name)
	}
	leaf, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	hasOnlyExpired := slices.Contains([]string{"v6", "v7"}, filepath.Base(r.dir))
	if hasOnlyExpired || time.Now().Before(leaf.NotBefore) {
		t.Logf("the certificate for %s is not valid today", name)
		return
	}
	pinned := x509.NewCertPool()
	pinned.AddCert(leaf)
	addr := harness.FreeAddress(t)
	p.MustRun(t, "service", "set", "lasting", "--listen", addr)
	harness.Eventually(t, harness.WaitTimeout, func() error {
		c, err := harness.DialTLS(addr, &tls.Config{ServerName: name, RootCAs: pinned}, nil)
		if err == nil {
			c.Close()
		}
		return err
	})
}

// checkReleasedHistory takes back a change that the released program has recorded.
func checkReleasedHistory(t *testing.T, p *harness.POP) {
	t.Helper()
	out := p.MustRun(t, "history", "--table", "backends", "--id", "undone")
	change := regexp.MustCompile(`\S+-\w+:\d+`).FindString(out)
	if change == "" {
		t.Fatalf("the history has no change of the backend undone:\n%s", out)
	}
	p.MustRun(t, "undo", change, "--yes")
	harness.WaitForResult(t, "SELECT count(*) FROM backends WHERE id = 'undone'", "0", p)
}

// TestReleasedRemovalIsRemembered: a day after a removal in 1.1, a first file does not bring the row back.
func TestReleasedRemovalIsRemembered(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Time)
	r := release{filepath.Join(releasesDir, "v11")}
	m := planReleased(t, clockAt(releaseTime.Add(24*time.Hour)))
	upgraded, fresh := m.POPs[0], m.POPs[1]
	r.unpack(t, "stopped", upgraded.Dir)
	upgraded.SetEnv("EDGEPROXY_CLUSTER_KEY", strings.TrimSpace(r.text(t, "cluster.key")))
	upgraded.Start(t)
	fresh.SetEnv("EDGEPROXY_CLUSTER_KEY", strings.TrimSpace(upgraded.MustRun(t, "keys", "show")))
	nowhere := harness.RefusingAddr(t)
	fresh.Seed(t, harness.BackendRow("removed", "eu", nowhere), harness.BackendRow("added", "eu", nowhere))
	fresh.Start(t)
	harness.WaitForResult(t, "SELECT id FROM backends WHERE id IN ('added', 'removed')", "added", m.POPs...)
	harness.WaitForWarning(t, fresh, true, "backend removed was removed")
}

// TestReleasedSleepersAndMarksKeepTheirMeaning opens the files of 2.0 an hour after they were written, before any registration expires.
func TestReleasedSleepersAndMarksKeepTheirMeaning(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Time)
	r := release{filepath.Join(releasesDir, "v12")}
	p := planReleased(t, clockAt(releaseTime.Add(time.Hour))).POPs[0]
	r.unpack(t, "killed", p.Dir)
	p.SetEnv("EDGEPROXY_CLUSTER_KEY", strings.TrimSpace(r.text(t, "cluster.key")))
	p.Start(t)
	for id, state := range map[string]string{"asleep": "asleep", "starting": "starting", "start-failed": "asleep"} {
		p.WaitFor(t, func() error { return p.CheckState(id, state) })
	}
	harness.WaitForWarning(t, p, true, "start-failed", "no such unit")
	for app, want := range map[string]api.Service{"opened": {AtDefault: true}, "closed": {}, "tenants": {ReplayFrom: "router"}} {
		got, err := harness.GetJSON[api.Service](p, "services/"+app)
		if err != nil || got.AtDefault != want.AtDefault || got.ReplayFrom != want.ReplayFrom {
			t.Errorf("%s: at the default listener: %t, replays from %q; want %t and %q; %v", app, got.AtDefault, got.ReplayFrom, want.AtDefault, want.ReplayFrom, err)
		}
	}
}

// missingLines returns the lines of a that b lacks.
func missingLines(a, b string) []string {
	in := strings.Split(b, "\n")
	return slices.DeleteFunc(strings.Split(a, "\n"), func(line string) bool { return slices.Contains(in, line) })
}
