package installation

import (
	"os"
	"path/filepath"
	"testing"
)

func TestMounts(t *testing.T) {
	defer func(file string) { mountInfo = file }(mountInfo)
	mountInfo = filepath.Join(t.TempDir(), "mountinfo")
	err := os.WriteFile(mountInfo, []byte(`21 1 8:1 / / rw shared:1 - ext4 /dev/sda1 rw
30 21 0:40 / /srv/team\040data rw - autofs systemd-1 rw
31 30 0:41 / /srv/team\040data rw shared:9 - nfs4 files:/data rw
32 31 8:2 / /srv/team\040data/local rw - xfs /dev/sda2 rw
33 21 0:42 /one.db /data/one.db rw - cifs //files/share rw
`), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		"/srv/team data/routing.db": "nfs4", "/srv/team data/local/routing.db": "", "/srv/team database/routing.db": "", "/data/one.db": "cifs",
	} {
		if got, alone := NetworkFileSystem(path), MountedAlone(path); got != want || alone != (want == "cifs") {
			t.Errorf("%s is on %q, mounted alone: %v; want %q", path, got, alone, want)
		}
	}
}
