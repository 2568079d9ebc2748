package replication

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// restore returns a new POP, not started, that has restored the backup of the release. It also returns the path of the backup.
func (r release) restore(t *testing.T) (p *harness.POP, backup string) {
	t.Helper()
	p, backup = planReleased(t).POPs[0], filepath.Join(t.TempDir(), "backup.db")
	harness.Overwrite(t, backup, r.unzip(t, "backup.db.gz"))
	p.MustRun(t, "restore", "--db", p.DB, backup)
	return p, backup
}

// yamlFiles returns the absolute paths of the files of the release that match a pattern.
func (r release) yamlFiles(t *testing.T, pattern string) []string {
	t.Helper()
	dir, err := filepath.Abs(r.dir)
	if err != nil {
		t.Fatal(err)
	}
	files, err := filepath.Glob(filepath.Join(dir, pattern))
	if err != nil || len(files) == 0 {
		t.Fatalf("%s has no %s: %v", r.dir, pattern, err)
	}
	return files
}

// TestReleasedBackupRestores: a new machine gets every row of a release's backup, and keeps them when it starts.
func TestReleasedBackupRestores(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Time)
	forEachRelease(t, "backup.db.gz", func(t *testing.T, r release) {
		needs.Declare(t)
		p, backup := r.restore(t)
		expectAllRows(t, backup, p.DB, changedByRestore)
		p.Start(t)
		expectAllRows(t, backup, p.DB, changedByNewPOP)
	})
}

// TestReleasedFileHasNoDifference: the files that a release has applied or exported describe its rows after the upgrade too.
// So do today's exports.
func TestReleasedFileHasNoDifference(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Time)
	forEachRelease(t, "export.yaml", func(t *testing.T, r release) {
		needs.Declare(t)
		p, _ := r.restore(t)
		p.Start(t)
		long, short := filepath.Join(p.Dir, "long.yaml"), filepath.Join(p.Dir, "short.yaml")
		harness.Overwrite(t, long, []byte(p.MustRun(t, "export")))
		harness.Overwrite(t, short, []byte(p.MustRun(t, "export", "--short")))
		for _, file := range append(r.yamlFiles(t, "*.yaml"), long, short) {
			if code, out, errs := p.Run(t, "apply", file, "--prune", "--dry-run"); code != 0 {
				t.Errorf("%s: exit code %d, want 0\n%s%s", filepath.Base(file), code, out, errs)
			}
		}
		r.expectExport(t, p)
	})
}

// expectExport checks that a POP exports what the release has exported.
func (r release) expectExport(t *testing.T, p *harness.POP) {
	t.Helper()
	want := r.text(t, "export.yaml")
	if filepath.Base(r.dir) == "v4-applied" { // 0.4 left out two values that a new mesh would now derive otherwise
		want = strings.Replace(want, ":3004\n", ":3004\n    hard_limit: 0\n", 1)
		want = strings.Replace(want, "  listed:\n", "  listed:\n    app: \"\"\n", 1)
	}
	got := p.MustRun(t, "export")
	if !strings.Contains(want, "\ndefault_apps:") { // no release up to 1.1 has that section
		got, _, _ = strings.Cut(got, "\ndefault_apps:")
	}
	if got != want {
		t.Errorf("the export is\n%s\nwant\n%s", got, want)
	}
}

// TestReleasedExportBuildsAMesh: each form of a release's export gives a new POP all that the long form lists.
func TestReleasedExportBuildsAMesh(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Time)
	forEachRelease(t, "export-short.yaml", func(t *testing.T, r release) {
		needs.Declare(t)
		for _, file := range r.yamlFiles(t, "export*.yaml") {
			p := planReleased(t).POPs[0]
			p.Start(t)
			p.SQL(t, addFaultyService)
			p.MustRun(t, "apply", file, "--force") // it names POPs that this mesh lacks
			r.expectExport(t, p)
		}
	})
}

// TestReleasedBackendKeepsItsOwnLimit: 0.4 stored a limit in each backend, so a new limit of the service does not reach it.
func TestReleasedBackendKeepsItsOwnLimit(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Time)
	p, _ := release{filepath.Join(releasesDir, "v4-applied")}.restore(t)
	p.Start(t)
	harness.ExpectWords(t, p.MustRun(t, "service", "set", "web", "--hard", "4"), "does not reach web-1:")
}
