package fileserver

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// forbid makes a system call fail for the rest of the calling test. Its thread ends with the test.
func forbid(t *testing.T, call uint32, errno syscall.Errno) {
	t.Helper()
	mayCallOpenat2() // it must not see this filter
	runtime.LockOSThread()
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the call
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: call, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(errno)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		t.Skip("cannot prepare a seccomp filter:", err)
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if _, _, err := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, 0, uintptr(unsafe.Pointer(&program))); err != 0 {
		t.Skip("cannot set a seccomp filter:", err)
	}
}

// rememberedAnswer makes site/js/a and a link to site in a new directory. It returns the answer for js/a in dir.
func rememberedAnswer(t *testing.T, dir string) *answer {
	t.Helper()
	top, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(top)
	var site, file syscall.Stat_t
	err = errors.Join(os.MkdirAll("site/js", 0o755), os.WriteFile("site/js/a", []byte("a"), 0o644), os.Symlink("site", "link"),
		syscall.Stat("site", &site), syscall.Stat("site/js/a", &file))
	if err != nil {
		t.Fatal(err)
	}
	return &answer{name: top + "/" + dir + "/js/a", real: top + "/site/js/a", dir: versionOf(&site).FileID, version: versionOf(&file)}
}

func TestAnswerHoldsUntilItsFileOrPathChanges(t *testing.T) {
	setups := map[string]struct {
		dir     string
		openat2 syscall.Errno
	}{
		"no links":          {"site", 0},
		"a link":            {"link", 0},
		"openat2 forbidden": {"site", unix.EPERM},
		"openat2 unknown":   {"site", unix.ENOSYS},
	}
	changes := map[string]func() error{
		"removed":   func() error { return os.Remove("site/js/a") },
		"rewritten": func() error { return os.WriteFile("site/js/a", []byte("longer"), 0o644) },
		"replaced":  func() error { return errors.Join(os.WriteFile("b", []byte("b"), 0o644), os.Rename("b", "site/js/a")) },
		"moved out": func() error { return errors.Join(os.Rename("site/js", "js"), os.Symlink("../js", "site/js")) },
	}
	for setupName, setup := range setups {
		for changeName, change := range changes {
			t.Run(setupName+", "+changeName, func(t *testing.T) {
				a := rememberedAnswer(t, setup.dir)
				if setup.openat2 != 0 {
					forbid(t, unix.SYS_OPENAT2, setup.openat2)
				}
				if !a.holds(setup.dir) {
					t.Error("the answer does not hold before the change")
				}
				if err := change(); err != nil {
					t.Fatal(err)
				}
				if a.holds(setup.dir) {
					t.Error("the answer still holds")
				}
			})
		}
	}
}

func TestPathWithoutLinksIsCheckedWithoutProc(t *testing.T) {
	if !mayCallOpenat2() {
		t.Skip("the test runs under a seccomp filter")
	}
	fd, err := unix.Openat2(unix.AT_FDCWD, "/", &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC})
	if err != nil {
		t.Skip("cannot use openat2:", err)
	}
	syscall.Close(fd)
	direct := rememberedAnswer(t, "site")
	forbid(t, unix.SYS_READLINKAT, unix.EPERM)
	if !direct.holds("site") {
		t.Error("the check has needed readlink")
	}
}
