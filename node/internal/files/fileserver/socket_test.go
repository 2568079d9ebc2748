package fileserver_test

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/edgeproxy/edgeproxy/node/internal/files/fileserver"
)

func TestSockets(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	err := errors.Join(os.Mkdir("shop", 0o755), os.Mkdir("shop2", 0o755), os.WriteFile("shop/pid", nil, 0o644),
		os.Symlink("../shop2/app", "shop/out"), os.Symlink("../shop/app", "shop2/in"), os.Symlink("../shop2", "shop/dir"))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"shop/app", "shop2/app", "shop2/listed"} {
		ln, err := net.Listen("unix", name)
		if err != nil {
			t.Fatal(err)
		}
		defer ln.Close()
	}
	access := fileserver.NewAccess([]string{dir + "/shop", dir + "/shop2/listed"})
	for name, want := range map[string]string{
		"shop/app": "connected", "shop2/in": "connected", "shop2/listed": "connected",
		"shop2/app": "socket_roots", "shop/out": "socket_roots", "shop/dir/app": "socket_roots", "shop2/none": "socket_roots",
		"shop/none": "does not exist", "shop/pid": "not a socket",
	} {
		if err := access.WithSocket(dir+"/"+name, func(string) error { return errors.New("connected") }); !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", name, err, want)
		}
	}
	_ = os.Chown("shop/app", -1, 4242) // only root can, and needs to
	for mode, want := range map[fs.FileMode]string{0o660: "SupplementaryGroups=", 0o600: "mode 660"} {
		err := cmp.Or(os.Chmod("shop/app", mode), access.WithSocket(dir+"/shop/app", func(string) error { return syscall.EACCES }))
		if !strings.Contains(fmt.Sprintf("%.120v", err), want) {
			t.Errorf("mode %v: %v, want %q", mode, err, want)
		}
	}
}
