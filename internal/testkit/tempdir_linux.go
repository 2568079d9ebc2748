package testkit

import (
	"os"

	"golang.org/x/sys/unix"
)

// This file puts the temporary files of a package's tests into memory, so
// that their many databases do not wait for the disk at every commit. What is
// tested there survives the end of a process, not that of the machine.
//
//	func TestMain(m *testing.M) { testkit.TempDirInMemory(); os.Exit(m.Run()) }

const (
	memoryDir = "/dev/shm"
	minFree   = 2 << 30 // a container has 64 MB by default
)

// TempDirInMemory sets TMPDIR to a file system in memory that has 2 GB free, and from which tests may run
// programs. It does nothing if there is none, or if TMPDIR is set.
func TempDirInMemory() {
	var fs unix.Statfs_t
	if os.Getenv("TMPDIR") != "" || unix.Statfs(memoryDir, &fs) != nil || fs.Bavail*uint64(fs.Bsize) < minFree {
		return
	}
	if fs.Flags&unix.ST_NOEXEC != 0 {
		return
	}
	_ = os.Setenv("TMPDIR", memoryDir)
}
