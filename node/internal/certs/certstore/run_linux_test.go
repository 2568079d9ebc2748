package certstore

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/disk"
)

// startLarge returns the poller of a directory with many certificates, after the poll that begins a watch.
func startLarge(t *testing.T, dir string) *poller {
	if !disk.IsLocal(dir) {
		t.Skip("the temporary directory is on no local file system")
	}
	other := makeCert(t, certOptions{key: ecdsaKey()}, "other.example")
	for i := range maxPolledFiles {
		writePair(t, dir, fmt.Sprint("other", i), other)
	}
	p := &poller{store: openStore(t, dir)}
	t.Cleanup(p.endWatch)
	p.poll()
	return p
}

func (p *poller) pollTimes(n int) {
	for range n {
		p.poll()
	}
}

func TestLargeDirectoryIsScannedOnlyAfterAChange(t *testing.T) {
	dir, secret := t.TempDir(), t.TempDir()
	old, next := makeCert(t, certOptions{}, "a.example"), makeCert(t, certOptions{}, "a.example")
	writePair(t, filepath.Join(secret, "1"), "tls", old)
	writePair(t, filepath.Join(secret, "2"), "tls", next)
	symlink(t, "1", filepath.Join(secret, "..data"))
	for _, name := range []string{"tls.crt", "tls.key"} {
		symlink(t, filepath.Join(secret, "..data", name), filepath.Join(dir, name))
	}
	mounts := disk.NewWatch() // a mount by another program ends the quiet
	defer mounts.Close()
	p := startLarge(t, dir)
	expectQuiet := func(when string) {
		t.Helper()
		known := p.store.finder.known
		known["mark"] = nil // a scan replaces the map
		p.pollTimes(5)
		if _, isSame := p.store.finder.known["mark"]; !isSame && mounts.IsQuiet() {
			t.Errorf("%s: the directory was scanned", when)
		}
	}
	expectQuiet("at first")

	symlink(t, "2", filepath.Join(secret, "..data"))
	p.poll()
	wantServed(t, p.store, "a.example", next)
	p.pollTimes(pollsAfterChange)
	expectQuiet("after a renewal")

	remove(t, filepath.Join(dir, "tls.crt"))
	remove(t, filepath.Join(dir, "tls.key"))
	p.pollTimes(2)
	wantServed(t, p.store, "a.example", pemPair{})
}

func TestCertificateOfALargeDirectoryExpiresOnTime(t *testing.T) {
	dir, end := t.TempDir(), time.Now().Add(time.Hour)
	writePair(t, dir, "a", makeCert(t, certOptions{end: end}, "a.example"))
	p := startLarge(t, dir)
	if p.watch == nil {
		t.Fatal("the directory is not watched")
	}
	p.store.now = func() time.Time { return end.Add(time.Second) }
	p.poll()
	if problems := p.store.Problems(); len(problems) != 1 || problems[0].File != "a.crt" {
		t.Errorf("problems: %v", problems)
	}
}

func TestLargeDirectoryWithAFileElsewhereIsPolled(t *testing.T) {
	dir := t.TempDir()
	symlink(t, "/proc/uptime", filepath.Join(dir, "remote.pem")) // like a network file system, /proc reports no changes
	p := startLarge(t, dir)
	if p.watch != nil {
		t.Error("the directory is watched")
	}
}
