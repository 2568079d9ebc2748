package agent

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh/wake"
)

func TestStopLockEndsWithItsCommandAndNotWithAChild(t *testing.T) {
	dir := t.TempDir()
	hold, lock := filepath.Join(dir, "hold"), newStopLock(dir, "")
	if err := os.Mkdir(hold, 0o700); err != nil {
		t.Fatal(err)
	}
	waitWhile := func(path string) string { return "while [ -e " + path + " ]; do sleep 0.02; done" }
	stop := runCommand(waitWhile(dir)+" >/dev/null 2>&1 & "+waitWhile(hold)+"; exit 75", lock.take())
	adopted := lock.adopt()
	if adopted == nil || newStopLock(dir, "another address").adopt() != nil {
		t.Fatal("want a running stop command for this backend alone")
	}
	if err := os.Remove(hold); err != nil {
		t.Fatal(err)
	}
	<-stop.done()
	eventually(t, "the end of the lock", func() bool { return !lock.isHeld() })
	<-adopted.done()
	if err := stop.stopResult(); !errors.Is(err, wake.ErrNotNow) {
		t.Errorf("the exit code 75 gives %v", err)
	}
}
