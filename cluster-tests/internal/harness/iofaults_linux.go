package harness

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// This file simulates a disk that fails when a test says so. The POP runs under
// a seccomp filter: before each of the system calls in writing and syncing, the
// kernel asks the test whether to run the call or which error to return, see
// seccomp_unotify(2). That works for SQLite and Go alike and needs no root, and
// the caller gets the error from the kernel, as from a real disk. Calls on files
// outside of the POP's directory run as usual.

// faultsVariable is the environment variable with the path of the Unix socket to
// which underFaults sends the file descriptor of the filter.
const faultsVariable = "CLUSTERTESTS_FAULTS"

// The kernel's structures, linux/seccomp.h.
type (
	seccompNotif struct {
		id         uint64
		pid, flags uint32
		nr         int32
		arch       uint32
		ip         uint64
		args       [6]uint64
	}
	seccompResp struct {
		id    uint64
		val   int64
		err   int32
		flags uint32
	}
)

var writeCalls = []uint32{unix.SYS_PWRITE64, unix.SYS_FTRUNCATE, unix.SYS_FALLOCATE}

var syncCalls = []uint32{unix.SYS_FSYNC, unix.SYS_FDATASYNC}

// IOFaults decides which of a POP's writes to its database fail, and how long
// its syncs take.
type IOFaults struct {
	dir string // of the POP

	mu           sync.Mutex
	calls        int           // that could fail, since arm
	firstFailing int           // number of the first call that fails, from 1; 0: none fails
	errno        syscall.Errno // what failed calls return
	syncOnly     bool          // only syncs fail
	failed       int           // calls, since arm
	syncDelay    time.Duration // extra time for each sync
	syncCount    int           // syncs, since SlowSync
}

// Arm makes the n-th call from now on fail, and all after it. If n is 0, none
// fails.
func (f *IOFaults) Arm(n int, errno syscall.Errno) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.calls, f.firstFailing, f.errno, f.failed, f.syncOnly = 0, n, errno, 0, false
}

// FailSyncs makes every sync fail from now on, and no other call.
func (f *IOFaults) FailSyncs(errno syscall.Errno) {
	f.Arm(1, errno)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.syncOnly = true
}

func (f *IOFaults) Repair() { f.Arm(0, 0) }

// CheckFailed returns nil if a call has failed since arm.
func (f *IOFaults) CheckFailed() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failed == 0 {
		return fmt.Errorf("%d calls, none of which has failed", f.calls)
	}
	return nil
}

// SlowSync makes every sync take longer by d. It returns the number of syncs
// since SlowSync was last called.
func (f *IOFaults) SlowSync(d time.Duration) (before int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	before, f.syncDelay, f.syncCount = f.syncCount, d, 0
	return before
}

// InjectFaults makes a POP run under the filter from its next start on. The returned
// value controls the faults.
func InjectFaults(t testing.TB, p *POP) *IOFaults {
	t.Helper()
	f := &IOFaults{dir: p.Dir}
	path := filepath.Join(t.TempDir(), "listener")
	ln, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	all.Go(func() {
		for {
			c, err := ln.AcceptUnix()
			if err != nil {
				return
			}
			all.Go(func() {
				if err := f.serve(c); err != nil {
					t.Errorf("faults of %s: %v", p.Node, err)
				}
			})
		}
	})
	t.Cleanup(func() { // the POP's processes have ended by now: they start later, so their cleanups run first
		_ = ln.Close()
		all.Wait()
	})
	p.Wrap = func(cmd *exec.Cmd) {
		self, err := os.Executable()
		if err != nil {
			t.Fatal(err)
		}
		cmd.Path, cmd.Args = self, append([]string{self}, cmd.Args...)
		cmd.Env = append(cmd.Env[:len(cmd.Env):len(cmd.Env)], roleVariable+"=faults", faultsVariable+"="+path)
	}
	return f
}

// underFaults runs in the POP's process. It installs the filter, sends the
// filter's file descriptor to the test, and executes edgeproxy. It returns only
// if that fails.
func underFaults(args []string) error {
	runtime.LockOSThread() // the filter applies to this thread, which is the one that remains after exec
	c, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: os.Getenv(faultsVariable), Net: "unix"})
	if err != nil {
		return err
	}
	calls := append(append([]uint32{}, writeCalls...), syncCalls...)
	program := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}} // the call's number
	for i, nr := range calls {
		program = append(program, unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: nr, Jt: uint8(len(calls) - i)})
	}
	program = append(program, unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW}, unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF})
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	filter := unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]}
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_NEW_LISTENER, uintptr(unsafe.Pointer(&filter)))
	if errno != 0 {
		return fmt.Errorf("a seccomp filter with a listener (Linux 5.5): %w", errno)
	}
	if _, _, err := c.WriteMsgUnix([]byte{0}, unix.UnixRights(int(fd)), nil); err != nil {
		return err
	}
	env := []string{}
	for _, e := range os.Environ() {
		if !strings.HasPrefix(e, roleVariable+"=") && !strings.HasPrefix(e, faultsVariable+"=") {
			env = append(env, e)
		}
	}
	unix.CloseOnExec(int(fd))
	return syscall.Exec(args[0], args, env)
}

// serve receives the filter's file descriptor by c, and answers the kernel's
// questions until the POP's process has ended.
func (f *IOFaults) serve(c *net.UnixConn) error {
	rights := make([]byte, unix.CmsgSpace(4))
	_, n, _, _, err := c.ReadMsgUnix(make([]byte, 1), rights)
	_ = c.Close()
	if err != nil {
		return err
	}
	messages, err := unix.ParseSocketControlMessage(rights[:n])
	if err != nil || len(messages) != 1 {
		return fmt.Errorf("no listener: %w", err)
	}
	fds, err := unix.ParseUnixRights(&messages[0])
	if err != nil {
		return err
	}
	fd := fds[0]
	var late sync.WaitGroup
	defer func() {
		late.Wait()
		_ = unix.Close(fd)
	}()
	for {
		ready := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
		if _, err := unix.Poll(ready, -1); errors.Is(err, unix.EINTR) {
			continue
		} else if err != nil {
			return err
		}
		if ready[0].Revents&unix.POLLIN == 0 {
			return nil // no process is left under the filter
		}
		var q seccompNotif
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&q))); errno != 0 {
			continue // the caller was killed meanwhile
		}
		errno, wait := f.faultFor(q)
		late.Go(func() {
			if wait > 0 {
				<-time.After(wait)
			}
			a := seccompResp{id: q.id, err: -int32(errno)}
			if errno == 0 {
				a.flags = unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE
			}
			_, _, _ = unix.Syscall(unix.SYS_IOCTL, uintptr(fd), unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&a))) // fails if the caller was killed
		})
	}
}

// faultFor returns the error for a call, or 0 if the kernel is to run it, and the
// time to wait before the answer.
func (f *IOFaults) faultFor(q seccompNotif) (errno syscall.Errno, wait time.Duration) {
	file, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", q.pid, int32(q.args[0])))
	if !strings.HasPrefix(file, f.dir) {
		return 0, 0
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	syncs := slices.Contains(syncCalls, uint32(q.nr))
	if syncs {
		wait = f.syncDelay
		f.syncCount++
	}
	if name := filepath.Base(file); name != "routing.db" && name != "routing.db-wal" {
		return 0, wait
	}
	if f.syncOnly && !syncs {
		return 0, wait
	}
	f.calls++
	if f.firstFailing == 0 || f.calls < f.firstFailing {
		return 0, wait
	}
	f.failed++
	return f.errno, 0
}
