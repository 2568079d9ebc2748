package proxy

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route"
	"golang.org/x/sys/unix"
)

// A child process runs only a relay, so that its resource usage is the relay's, and its
// limits do not affect the test.
const (
	childRelay   = "EDGEPROXY_TEST_RELAY"   // name of the implementation
	childBackend = "EDGEPROXY_TEST_BACKEND" // address
)

// headerSender is the address whose connections to a child must begin with a PROXY header.
var headerSender = netip.MustParseAddr("127.77.0.2")

// usage is the resource usage that a child reports.
type usage struct {
	Sockets, Pipes, Goroutines int
	PooledPipes, BorrowedPipes int
	RSS                        int64 // bytes
	Live                       int64 // bytes of reachable objects and of stacks
	Piped                      int64 // bytes in pipes
	Stats                      Stats
	Backend                    route.SlotStats
}

// TestChild is the child process, not a test. Each line of its input is a command:
// report its usage, or leave only so many free descriptors.
func TestChild(t *testing.T) {
	addr, err := netip.ParseAddrPort(os.Getenv(childBackend))
	if err != nil {
		t.Skip("started by other tests")
	}
	for _, impl := range implementations {
		if impl.name != os.Getenv(childRelay) {
			continue
		}
		settings := Settings{Trusted: []netip.Prefix{netip.PrefixFrom(headerSender, 32)}, HeaderTimeout: time.Second}
		r := start(t, impl.make, setup{Settings: settings, targets: []target{{id: "b", addr: addr}}})
		fmt.Printf("\nready %s\n", r.addr)
		for in := bufio.NewScanner(os.Stdin); in.Scan(); {
			if free, ok := strings.CutPrefix(in.Text(), "leave "); ok {
				leaveDescriptors(t, free)
				fmt.Printf("\nleft %s\n", free)
				continue
			}
			text, err := json.Marshal(usageOf(r))
			if err != nil {
				t.Fatal(err)
			}
			fmt.Printf("\nusage %s\n", text)
		}
	}
}

// leaveDescriptors lowers the limit of descriptors and occupies all but left of them;
// "all" restores the limit. No client may connect or disconnect meanwhile.
//
// It goes by number. Opening files until that fails can miss one: accept4 reserves a
// descriptor before it looks at its queue, and releases it if the queue is empty. Such
// a descriptor is neither open nor available (EBUSY), so wait for it.
func leaveDescriptors(t *testing.T, left string) {
	const most = 64
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	free, err := strconv.Atoi(left)
	if limit.Cur = most; err != nil {
		limit.Cur = limit.Max
	}
	if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	if limit.Cur != most {
		return
	}
	null, err := unix.Open("/dev/null", unix.O_RDONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	taken := []int{null}
	for fd := 0; fd < most; {
		if _, err := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0); err == nil {
			fd++
			continue
		}
		switch err := unix.Dup3(null, fd, 0); err {
		case nil:
			taken = append(taken, fd)
		case unix.EBUSY, unix.EINTR:
			runtime.Gosched()
		default:
			t.Fatal(err)
		}
	}
	for _, fd := range taken[:free] {
		unix.Close(fd)
	}
}

func usageOf(r *relay) usage {
	debug.FreeOSMemory()
	u := usage{Goroutines: runtime.NumGoroutine(), Stats: r.Stats(), Backend: r.router.Slots.Stats()[0]}
	pipes.mu.Lock()
	u.PooledPipes, u.BorrowedPipes = len(pipes.idle), pipes.borrowed
	pipes.mu.Unlock()
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	u.Live = int64(memory.HeapAlloc + memory.StackInuse)
	statm, _ := os.ReadFile("/proc/self/statm")
	if f := bytes.Fields(statm); len(f) > 2 {
		pages, _ := strconv.ParseInt(string(f[1]), 10, 64)
		ofFiles, _ := strconv.ParseInt(string(f[2]), 10, 64) // the program's code, which is loaded when it first runs
		u.RSS = (pages - ofFiles) * int64(os.Getpagesize())
	}
	fds, _ := os.ReadDir("/proc/self/fd")
	piped := map[string]int{} // by pipe: both ends report the same bytes
	for _, fd := range fds {
		switch target, _ := os.Readlink("/proc/self/fd/" + fd.Name()); {
		case strings.HasPrefix(target, "socket:"):
			u.Sockets++
		case strings.HasPrefix(target, "pipe:"):
			u.Pipes++
			n, _ := strconv.Atoi(fd.Name())
			piped[target], _ = unix.IoctlGetInt(n, unix.TIOCINQ) // FIONREAD
		}
	}
	for _, n := range piped {
		u.Piped += int64(n)
	}
	return u
}

// child is the parent's handle of a child process.
type child struct {
	addr netip.AddrPort
	in   io.WriteCloser
	out  *bufio.Scanner
}

func startChild(t *testing.T, impl string, backend netip.AddrPort) *child {
	t.Helper()
	cmd := exec.Command(os.Args[0], "-test.run=^TestChild$")
	cmd.Env = append(os.Environ(), childRelay+"="+impl, childBackend+"="+backend.String())
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	c := &child{in: in, out: bufio.NewScanner(out)}
	t.Cleanup(func() {
		in.Close()
		var rest strings.Builder
		for c.out.Scan() {
			fmt.Fprintln(&rest, c.out.Text())
		}
		if err := cmd.Wait(); err != nil {
			t.Errorf("child: %v\n%s", err, rest.String())
		}
	})
	if c.addr, err = netip.ParseAddrPort(c.waitForLine(t, "ready ")); err != nil {
		t.Fatal(err)
	}
	return c
}

// waitForLine returns the rest of the next line that begins with the word.
func (c *child) waitForLine(t *testing.T, word string) string {
	t.Helper()
	for c.out.Scan() {
		if rest, ok := strings.CutPrefix(c.out.Text(), word); ok {
			return rest
		}
	}
	t.Fatalf("the child has ended before it printed %q", word)
	return ""
}

// leave makes the child leave so many free descriptors, or restore them all.
func (c *child) leave(t *testing.T, free string) {
	t.Helper()
	if _, err := fmt.Fprintf(c.in, "leave %s\n", free); err != nil {
		t.Fatal(err)
	}
	c.waitForLine(t, "left "+free)
}

func (c *child) usage(t *testing.T) (u usage) {
	t.Helper()
	if _, err := io.WriteString(c.in, "usage\n"); err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal([]byte(c.waitForLine(t, "usage ")), &u); err != nil {
		t.Fatal(err)
	}
	return u
}
