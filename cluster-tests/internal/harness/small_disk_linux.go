package harness

import "testing"

// MoveToSmallDisk puts the directory of a stopped POP on a disk of its own. It needs root on Linux.
func (p *POP) MoveToSmallDisk(t testing.TB) {
	t.Helper()
	saved := t.TempDir()
	MustRunTool(t, "cp", "-a", p.Dir+"/.", saved)
	mountDisk(t, p.Dir)
	MustRunTool(t, "cp", "-a", saved+"/.", p.Dir)
}

// SetDiskFull fills the disk from MoveToSmallDisk to the last byte, or frees it again.
func (p *POP) SetDiskFull(t testing.TB, full bool) {
	t.Helper()
	if err := p.setDiskFull(full); err != nil {
		t.Fatal(err)
	}
}
