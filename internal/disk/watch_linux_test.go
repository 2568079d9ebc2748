package disk_test

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/disk"
)

func shell(t *testing.T, dir, script string) {
	t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
}

func TestWatchSeesEachWayInWhichAPathChanges(t *testing.T) {
	const (
		plain      = "mkdir -p etc/certs; touch etc/certs/a"
		kubernetes = "mkdir -p etc/certs secret/1 secret/2; touch secret/1/a secret/2/a; ln -s 1 secret/..data; ln -s ..data/a secret/a; ln -s $PWD/secret/a etc/certs/a"
		certbot    = "mkdir -p etc live/x archive/x; touch archive/x/1 archive/x/2; ln -s ../../archive/x/1 live/x/a; ln -s ../live/x etc/certs"
		releases   = "mkdir -p 1/certs 2/certs; touch 1/certs/a 2/certs/a; ln -s 1 etc"
	)
	for _, c := range []struct {
		before, change string
		isQuiet        bool
	}{
		{plain, "cat etc/certs/a; ls etc/certs; touch etc/other other; echo >>etc/other; rm other", true},
		{plain, "echo >>etc/certs/a", false},
		{plain, "chmod 600 etc/certs/a", false},
		{plain, "touch etc/certs/b", false},
		{plain, "touch b; mv b etc/certs/a", false},
		{plain, "mv etc old", false},
		{plain + "; ln etc/certs/a hard", "echo >>hard", false},
		{kubernetes, "echo >>secret/2/a", true},
		{kubernetes, "echo >>secret/1/a", false},
		{kubernetes, "ln -s 2 secret/next; mv -T secret/next secret/..data", false},
		{certbot, "touch archive/x/3", true},
		{certbot, "ln -sf ../../archive/x/2 live/x/a", false},
		{certbot + "; ln -P live/x/a backup", "ln -sf ../../archive/x/2 live/x/a", false},
		{certbot, "mv archive old", false},
		{releases, "ln -sfn 2 etc", false},
		{"mkdir -p etc/certs; ln -s ../missing etc/certs/a", "true", false},
		{"mkdir -p etc/certs; ln -s ./a etc/certs/a", "true", false},
	} {
		dir := t.TempDir()
		if !disk.IsLocal(dir) {
			t.Skip("the temporary directory is on no local file system")
		}
		shell(t, dir, c.before)
		mounts, w := disk.NewWatch(), disk.NewWatch() // a mount by another program ends the quiet of both
		w.Add(filepath.Join(dir, "etc/certs"))
		w.Add(filepath.Join(dir, "etc/certs/a"))
		shell(t, dir, c.change)
		if got := w.IsQuiet(); got != c.isQuiet && mounts.IsQuiet() {
			t.Errorf("%s; then %s: quiet is %t", c.before, c.change, got)
		}
		w.Close()
		mounts.Close()
	}
}

// /proc stands for a network file system: inotify accepts a watch there, and reports no change.
func TestWatchOfAnotherFileSystemIsNeverQuiet(t *testing.T) {
	dir := t.TempDir()
	shell(t, dir, "ln -s /proc/uptime a")
	w := disk.NewWatch()
	defer w.Close()
	w.Add(filepath.Join(dir, "a"))
	if w.IsQuiet() || w.Err() == nil {
		t.Errorf("the watch is quiet, or its error is %v", w.Err())
	}
}
