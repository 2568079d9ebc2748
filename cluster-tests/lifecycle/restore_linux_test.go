//go:build slow

package lifecycle

import (
	"path/filepath"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// restoreWhileCutOff restores a backup at a POP that has a change which no other POP has. That change must stay, until
// the whole mesh returns to the backup.
func restoreWhileCutOff(d *deployment) {
	const laterServices = "SELECT app FROM services WHERE app IN ('drafts', 'notes') ORDER BY app"
	p, backup := d.pops[0], filepath.Join(d.t.TempDir(), "backup.db")
	d.run("backup", backup)
	d.run("service", "add", "drafts", "--private")
	d.waitForRows()
	cutOff(d, p)
	p.MustRun(d.t, "service", "add", "notes", "--private")
	p.MustRun(d.t, "restore", backup)
	d.heal()
	d.waitUntilSettled()
	for _, p := range d.pops {
		harness.WaitForResult(d.t, laterServices, "drafts\nnotes", p.POP)
	}
	d.end()

	d.begin("service added, removed", nil, "by a return to the backup")
	d.pops[1].MustRun(d.t, "restore", "--as-written", "--prune", backup)
	for _, p := range d.pops {
		harness.WaitForResult(d.t, laterServices, "", p.POP)
	}
	d.end()
}
