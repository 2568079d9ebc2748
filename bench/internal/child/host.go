//go:build linux

package child

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// EnsureEdgeproxy returns the given binary. For "" it builds one in dir.
func EnsureEdgeproxy(ctx context.Context, given, dir string) (bin string, err error) {
	if given != "" {
		return given, nil
	}
	bin = filepath.Join(dir, "edgeproxy")
	return bin, BuildEdgeproxy(ctx, bin)
}

// BuildEdgeproxy builds ./cmd/edgeproxy of the current module into the file bin.
func BuildEdgeproxy(ctx context.Context, bin string) error {
	mod, err := exec.CommandContext(ctx, "go", "env", "GOMOD").Output()
	if err != nil {
		return fmt.Errorf("go env GOMOD: %w; give a built binary with -edgeproxy", err)
	}
	root := filepath.Dir(strings.TrimSpace(string(mod)))
	fmt.Fprintln(os.Stderr, "go build ./cmd/edgeproxy")
	cmd := exec.CommandContext(ctx, "go", "build", "-o", bin, "./cmd/edgeproxy")
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("./cmd/edgeproxy in %s does not build: %w\n%s", root, err, bytes.TrimSpace(out))
	}
	return nil
}

// SetLoopbackUp does `ip link set lo up`.
func SetLoopbackUp() error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	lo, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	lo.SetUint16(unix.IFF_UP | unix.IFF_LOOPBACK | unix.IFF_RUNNING)
	if err := unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, lo); err != nil {
		return fmt.Errorf("set lo up: %w", err)
	}
	return nil
}

// CPUTime returns the user and system time of a process, see clock_getcpuclockid(3). It is exact to the
// nanosecond, while /proc/<pid>/stat counts ticks of 10 ms, and it includes threads that have ended.
func CPUTime(pid int) (time.Duration, error) {
	const cpuClockSched = 2
	var t unix.Timespec
	err := unix.ClockGettime(int32(^pid)<<3|cpuClockSched, &t)
	return time.Duration(t.Nano()), err
}
