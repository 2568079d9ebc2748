package storage

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// expectLocks checks that the POP has the locks that keep sqlite3 from removing its log and the log's index.
func expectLocks(t *testing.T, p *harness.POP, after string) {
	t.Helper()
	const sharedByte, inUseByte = 0x40000002, 128 // https://www.sqlite.org/walformat.html
	for path, offset := range map[string]int64{p.DB: sharedByte, p.DB + "-shm": inUseByte} {
		f, err := os.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		lock := syscall.Flock_t{Type: syscall.F_WRLCK, Start: offset, Len: 1}
		err = errors.Join(syscall.FcntlFlock(f.Fd(), syscall.F_GETLK, &lock), f.Close())
		if err != nil || lock.Type == syscall.F_UNLCK {
			t.Fatalf("after %s, the POP has no lock on %s (%v)", after, path, err)
		}
	}
}

func TestNoNameOfTheDatabaseDropsItsLocks(t *testing.T) {
	needs.Declare(t, needs.Time)
	site := t.TempDir()
	p := harness.NewPOP(t, "EDGEPROXY_FILE_ROOTS="+site)
	p.SetEnv("EDGEPROXY_CERT_DIR", p.Dir)
	p.SetEnv("EDGEPROXY_API_TOKEN", "@"+p.Dir+"/.token")
	p.Token = "a-token-of-this-test"
	harness.Overwrite(t, p.Dir+"/.token", []byte(p.Token))
	p.Start(t)
	link := func(hard, symbolic string) {
		t.Helper()
		if err := errors.Join(os.Link(p.DB+"-shm", hard), os.Symlink(p.DB, symbolic)); err != nil {
			t.Fatal(err)
		}
	}

	link(p.Dir+"/hard.pem", p.Dir+"/symbolic.pem")
	harness.WaitForWarning(t, p, true, "hard.pem", "part of the POP's database")
	expectLocks(t, p, "a scan of cert_dir")
	if _, status, _ := p.Run(t, "status"); strings.Contains(status, filepath.Base(p.DB)+".key") {
		t.Errorf("the POP takes its own key for that of a certificate:\n%s", status)
	}

	listen := harness.FreeAddress(t)
	harness.Overwrite(t, site+"/index.html", []byte("a page"))
	p.MustRun(t, strings.Fields("service add web --http --mode tcp --listen "+listen)...)
	p.MustRun(t, strings.Fields("backend add files --app web --wait 20s --files "+site+" --addr "+harness.FreeAddress(t))...)
	link(site+"/hard.txt", site+"/symbolic.txt")
	for path, want := range map[string]int{"/": 200, "/hard.txt": 404, "/symbolic.txt": 404} {
		res, err := http.Get("http://" + listen + path)
		if err != nil {
			t.Fatal(err)
		}
		res.Body.Close()
		if res.StatusCode != want {
			t.Errorf("%s gets %d, want %d", path, res.StatusCode, want)
		}
	}
	expectLocks(t, p, "requests for links")

	harness.Rename(t, p.Dir+"/symbolic.pem", p.Dir+"/.token")
	p.Reload(t, "EDGEPROXY_API_TOKEN", "part of the POP's database")
	expectLocks(t, p, "a reload of the settings")
}

func TestWritesLeaveNoDescriptorOfTheDatabaseOpen(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewMesh(t, 1).POPs[0]
	descriptors := func() (n int) {
		links, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", p.PID)) // the pattern is valid
		for _, link := range links {
			if target, _ := os.Readlink(link); target == p.DB+"-wal" { // a descriptor may have closed
				n++
			}
		}
		return n
	}
	const writes = 20
	for i := range writes {
		p.SQL(t, fmt.Sprintf("INSERT INTO backends (id, app, region, wg_ip, port, healthy) VALUES ('b%d', 'web', 'eu', '192.0.2.1', 80, 0)", i))
		p.WaitFor(t, func() error {
			_, err := p.BackendInfo(fmt.Sprint("b", i))
			return err
		})
	}
	if n := descriptors(); n == 0 || n >= writes/2 {
		t.Errorf("the POP has %d descriptors of its log after %d writes", n, writes)
	}
}
