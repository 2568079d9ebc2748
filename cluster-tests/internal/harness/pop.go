package harness

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/testkit/cputime"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// POP is one edgeproxy: its directory, its settings and, while it runs, its process. It can be
// started again after it has ended.
type POP struct {
	mu          sync.Mutex // held while PopFile is written
	api.PopFile            // addresses, name and process id, valid while it runs

	Dir, DB   string
	Env       []string // if a variable is set twice, the last value counts
	Args      []string
	Wrap      func(*exec.Cmd)     // changes the command of serve, to run it under another program; nil: no change
	Program   string              // path of another edgeproxy than the one under test; empty: the one under test
	User      *syscall.Credential // user that it runs as; nil: that of the tests
	Netns     string              // network namespace; empty: that of the tests
	container string              // ID of the container that it runs in; empty: a process of the tests
	Token     string              // for its API; empty: its run token, if it has no api_token
	Log       *LogBuffer          // output of all its runs

	test  string // name of the test that has made it
	mesh  *Mesh  // nil if it is in none
	links *links // nil unless a Substrate connects it

	Cmd   *exec.Cmd
	pid   atomic.Int64  // of the last launched process
	Ended chan struct{} // closed when the process has ended
}

// Runs of these tests can set these variables for all POPs that do not set them: with a low
// fan-out limit a few POPs behave like a large mesh, and each relay can be tested.
const (
	FanoutLimit = "EDGEPROXY_FANOUT_LIMIT"
	RelayPath   = "EDGEPROXY_RELAY"
)

// NewPOP returns a POP with free ports and a directory of its own. It does not start the POP.
func NewPOP(t testing.TB, env ...string) *POP {
	t.Helper()
	if err := statSources(); err != nil {
		t.Fatal(err)
	}
	needs.CountPOP(t)
	p := &POP{Dir: t.TempDir(), Log: &LogBuffer{}, test: t.Name()}
	p.DB = filepath.Join(p.Dir, "routing.db")
	gossip, sync := OwnAddrs(t) // addresses of its own, because an upgrade closes these ports for a moment
	p.Env = append([]string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + p.Dir, "GOCOVERDIR=" + os.Getenv("GOCOVERDIR"),
		"GORACE=halt_on_error=1 atexit_sleep_ms=0",
		"EDGEPROXY_LISTEN_ADDR=127.0.0.1:0", "EDGEPROXY_API_ADDR=127.0.0.1:0",
		"EDGEPROXY_GOSSIP_ADDR=" + gossip, "EDGEPROXY_SYNC_ADDR=" + sync,
		"EDGEPROXY_DB_PATH=" + p.DB, "EDGEPROXY_LOG_LEVEL=debug",
		"EDGEPROXY_HEADER_TIMEOUT_MS=30000", // a client of a busy machine can take longer than the default
	}, env...)
	for _, name := range []string{FanoutLimit, RelayPath} {
		if value := os.Getenv(name); value != "" && p.Setting(name) == "" {
			p.Env = append(p.Env, name+"="+value)
		}
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("%s\n%s", p.state(), p.Log.Digest())
		}
	})
	return p
}

// StartPOP starts a POP whose database has these backends.
func StartPOP(t testing.TB, rows []Row, env ...string) *POP {
	t.Helper()
	p := NewPOP(t, env...)
	p.Seed(t, rows...)
	p.Start(t)
	return p
}

// DropPrivileges makes a POP that does not run yet use an ordinary user, as that of the package does. The user gets
// the POP's directory and the files in it. It does nothing unless the tests run as root.
func (p *POP) DropPrivileges(t testing.TB) {
	t.Helper()
	if os.Getuid() != 0 {
		return
	}
	const nobody = 65534
	p.User = &syscall.Credential{Uid: nobody, Gid: nobody}
	files, _ := filepath.Glob(filepath.Join(p.Dir, "*")) // the pattern is valid
	for _, file := range append(files, p.Dir) {
		if err := os.Chown(file, nobody, nobody); err != nil {
			t.Fatal(err)
		}
	}
	for dir := p.Dir; len(dir) > len(os.TempDir()); dir = filepath.Dir(dir) {
		if err := os.Chmod(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
}

// state describes the POP in one line.
func (p *POP) state() string {
	s := fmt.Sprintf("POP in %s: node %s, pid %d, listen %s, api %s", p.Dir, p.Node, p.PID, p.Listen, p.API)
	if p.Cmd == nil && p.container == "" {
		return s + ", never started"
	}
	select {
	case <-p.Ended: // never, if it runs in a container
		return s + ", ended with " + p.Cmd.ProcessState.String()
	default:
	}
	ready, reasons, err := p.readiness()
	return s + fmt.Sprintf(", runs, ready %v %q %v", ready, reasons, err) + p.meshState()
}

// Command returns edgeproxy with these arguments and the POP's environment, ready to run.
func (p *POP) Command(args ...string) *exec.Cmd {
	return p.commandOf(cmp.Or(p.Program, Binary), args...)
}

func (p *POP) commandOf(program string, args ...string) *exec.Cmd {
	all := append([]string{program}, args...)
	if p.Netns != "" {
		all = append([]string{"ip", "netns", "exec", p.Netns}, all...) // ip becomes edgeproxy and keeps its process id
	}
	cmd := exec.Command(all[0], all[1:]...)
	cmd.Dir, cmd.Env = p.Dir, p.Env
	return cmd
}

// Launch starts the process and does not wait until it is ready. The process is stopped when
// the test ends.
func (p *POP) Launch(t testing.TB) {
	t.Helper()
	p.Cmd = p.Command(p.Args...)
	p.Cmd.Stdout, p.Cmd.Stderr = p.Log, p.Log
	if p.Wrap != nil {
		p.Wrap(p.Cmd)
	}
	if p.User != nil {
		p.Cmd.SysProcAttr = &syscall.SysProcAttr{Credential: p.User}
	}
	if err := p.Cmd.Start(); err != nil {
		t.Fatal(err)
	}
	p.pid.Store(int64(p.Cmd.Process.Pid))
	cmd, ended := p.Cmd, make(chan struct{})
	p.Ended = ended
	go func() {
		defer close(ended)
		_ = cmd.Wait() // ProcessState has the result
		cputime.Count(t.Name(), cputime.POPs, cmd.ProcessState)
	}()
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(p.state()) // before the process ends
		} else {
			launchedBy.signalAll(t)
		}
		endProcess(t, cmd, ended)
	})
	launchedBy.add(t, cmd.Process)
}

// launchedBy holds the processes that each test has launched.
var launchedBy launchedProcesses

type launchedProcesses struct {
	mu        sync.Mutex
	processes map[testing.TB][]*os.Process
}

func (l *launchedProcesses) add(t testing.TB, p *os.Process) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.processes == nil {
		l.processes = map[testing.TB][]*os.Process{}
	}
	l.processes[t] = append(l.processes[t], p)
}

// signalAll sends SIGTERM to all POPs of a finished test, so that they leave their mesh at the
// same time: one after the other, each would take a second.
func (l *launchedProcesses) signalAll(t testing.TB) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, p := range l.processes[t] {
		_ = p.Signal(syscall.SIGTERM)
	}
	delete(l.processes, t)
}

// SecondSignalDelay is longer than the time in which edgeproxy counts two SIGTERMs as one.
const SecondSignalDelay = 300 * time.Millisecond

// endProcess stops a process that still runs at the end of its test. The test fails if the
// exit code is not 0.
func endProcess(t testing.TB, cmd *exec.Cmd, ended <-chan struct{}) {
	select {
	case <-ended:
		return
	default:
	}
	_ = cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-ended:
	case <-time.After(SecondSignalDelay):
		_ = cmd.Process.Signal(syscall.SIGTERM) // the second one ends a drain
	}
	select {
	case <-ended:
		if code := cmd.ProcessState.ExitCode(); code != 0 {
			t.Errorf("edgeproxy ended with %s, want 0", cmd.ProcessState)
		}
	case <-time.After(WaitTimeout):
		t.Errorf("edgeproxy (pid %d) does not end; killed", cmd.Process.Pid)
		_ = cmd.Process.Kill()
		<-ended
	}
}

// Start runs the POP and waits until it takes traffic.
func (p *POP) Start(t testing.TB) {
	t.Helper()
	p.Launch(t)
	p.WaitFor(t, p.CheckReady)
}

// WaitFor waits until the launched process has written its addresses and check returns nil.
func (p *POP) WaitFor(t testing.TB, check func() error) {
	t.Helper()
	Eventually(t, WaitTimeout, func() error {
		select {
		case <-p.Ended:
			t.Fatalf("edgeproxy ended with %s", p.Cmd.ProcessState)
		default:
		}
		if err := p.FindAddresses(); err != nil {
			return err
		}
		return check()
	})
}

// FindAddresses reads the addresses of the launched process.
func (p *POP) FindAddresses() error { return p.findAddressesOf(p.Cmd.Process.Pid) }

// findAddressesOf reads the file with its addresses that a process has written beside the
// database. It returns an error if the file is of another process.
func (p *POP) findAddressesOf(pid int) error {
	body, err := os.ReadFile(p.DB + ".pop")
	if err != nil {
		return err
	}
	var file api.PopFile
	if err := json.Unmarshal(body, &file); err != nil {
		return err
	}
	if file.PID != pid {
		return fmt.Errorf("%s.pop is of process %d", p.DB, file.PID)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.PopFile = file
	return nil
}

func (p *POP) Signal(t testing.TB, sig syscall.Signal) {
	t.Helper()
	if err := p.Cmd.Process.Signal(sig); err != nil {
		t.Fatalf("%s: %v", sig, err)
	}
}

// Wait waits for the end of the process and returns its exit code, or -1 if a signal ended it.
func (p *POP) Wait(t testing.TB, within time.Duration) int {
	t.Helper()
	select {
	case <-p.Ended:
	case <-time.After(within):
		t.Fatalf("edgeproxy still runs after %s", within)
	}
	return p.Cmd.ProcessState.ExitCode()
}

// Stop drains the POP and waits for its end.
func (p *POP) Stop(t testing.TB) {
	t.Helper()
	p.Signal(t, syscall.SIGTERM)
	if code := p.Wait(t, WaitTimeout); code != 0 {
		t.Fatalf("exit code %d after SIGTERM, want 0", code)
	}
}

// Kill ends the process with SIGKILL, so that it cannot clean up.
func (p *POP) Kill(t testing.TB) {
	t.Helper()
	p.Signal(t, syscall.SIGKILL)
	p.Wait(t, WaitTimeout)
}

// Run runs another edgeproxy command in the POP's environment and waits for its end.
func (p *POP) Run(t testing.TB, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	return runToEnd(t, p.Command(args...))
}

func runToEnd(t testing.TB, cmd *exec.Cmd) (code int, stdout, stderr string) {
	t.Helper()
	var out, errs strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &errs
	timer := time.AfterFunc(WaitTimeout, func() { _ = cmd.Process.Kill() })
	defer timer.Stop()
	if err := cmd.Run(); err != nil && !errors.As(err, new(*exec.ExitError)) {
		t.Fatal(err)
	}
	cputime.Count(t.Name(), cputime.Commands, cmd.ProcessState)
	return cmd.ProcessState.ExitCode(), out.String(), errs.String()
}

// CheckStartFails checks that the POP does not start: it ends with this exit code and logs a message
// that holds all the words.
func (p *POP) CheckStartFails(t testing.TB, code int, words ...string) {
	t.Helper()
	p.Launch(t)
	if got := p.Wait(t, WaitTimeout); got != code {
		t.Errorf("exit code %d, want %d", got, code)
	}
	p.ExpectLog(t, append([]string{"edgeproxy: "}, words...)...)
	for _, trace := range []string{"panic:", "goroutine "} {
		if p.Log.CheckLine(trace) == nil {
			t.Errorf("it fell over instead of saying what is wrong")
		}
	}
}

// LittleGarbage is for a test with a bound on memory. With 2 GB, a busy POP would take 48 MB more at some point.
const LittleGarbage = "EDGEPROXY_MEMORY_MB=1700"
