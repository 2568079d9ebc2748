package agent

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh/wake"
)

const (
	maxOutput  = 1 << 10                // bytes of a command's last output that the agent keeps
	outputTime = 100 * time.Millisecond // for the last output of a command that has failed

	// exitNotNow is the exit code by which a stop command keeps its backend awake. It is EX_TEMPFAIL of sysexits.h.
	exitNotNow = 75
)

// command is a start or stop command that the agent has run. The methods done, kill and lastOutput accept nil.
type command struct {
	group int           // the ID of its process group; 0 if this agent has not run it
	ended chan struct{} // closed when its shell has ended
	err   error         // valid after that

	mu     sync.Mutex
	output []byte
}

// runCommand starts a shell command. It has its own process group, so a signal to the agent does not end the backend.
// If lock is not nil, runCommand takes it over, and it stays open until the command has ended.
func runCommand(text string, lock *os.File) *command {
	c := &command{ended: make(chan struct{})}
	cmd := shell(text)
	if lock != nil { // a further shell holds it, or a child that the command leaves behind would keep it
		defer lock.Close()
		cmd = shell(`/bin/sh -c "$0" 3>&-; exit`)
		cmd.Args, cmd.ExtraFiles = append(cmd.Args, text), []*os.File{lock}
	}
	drained, err := c.startWithOutput(cmd)
	if err != nil {
		c.err = fmt.Errorf("cannot run the command: %w", err)
		close(c.ended)
		return c
	}
	c.group = cmd.Process.Pid
	go func() {
		defer close(c.ended)
		c.err = cmd.Wait()
		if c.err != nil {
			select {
			case <-drained:
			case <-time.After(outputTime): // a child still has the pipe
			}
		}
	}()
	return c
}

// shell returns a command without the agent's settings and token.
func shell(text string) *exec.Cmd {
	cmd := exec.Command("/bin/sh", "-c", text)
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "EDGEPROXY_") })
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	return cmd
}

// startWithOutput starts cmd, and copies its output to the agent's log and to c. drained is closed at the end of the output.
//
// tee does the copying, because it outlives the agent. A backend that was started with & keeps the pipe, and would die
// of SIGPIPE without a reader.
func (c *command) startWithOutput(cmd *exec.Cmd) (drained <-chan struct{}, err error) {
	copied, toAgent, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer toAgent.Close()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer copied.Close()
		_, _ = io.Copy(c, copied) // Write never fails, and neither does a pipe
	}()
	fromCommand, toTee, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer fromCommand.Close()
	defer toTee.Close()
	tee := shell("trap '' PIPE; exec tee /dev/fd/3")
	tee.Stdin, tee.Stdout, tee.ExtraFiles = fromCommand, os.Stderr, []*os.File{toAgent}
	if err := tee.Start(); err != nil {
		return nil, err
	}
	go tee.Wait()
	cmd.Stdout, cmd.Stderr = toTee, toTee
	return ended, cmd.Start()
}

// Write keeps the end of the output.
func (c *command) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.output = append(c.output, p...)
	c.output = c.output[max(len(c.output)-maxOutput, 0):]
	return len(p), nil
}

func (c *command) lastOutput() string {
	if c == nil {
		return ""
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return string(c.output)
}

// done returns a channel that is closed when the shell has ended.
func (c *command) done() <-chan struct{} {
	if c == nil {
		return nil
	}
	return c.ended
}

// stopResult returns the error of a stop command that has ended.
func (c *command) stopResult() error {
	if exit, ok := errors.AsType[*exec.ExitError](c.err); ok && exit.ExitCode() == exitNotNow {
		return wake.ErrNotNow
	}
	return c.err
}

// kill ends the command with its children, unless its shell has ended.
func (c *command) kill() {
	if c == nil || c.group == 0 {
		return
	}
	select {
	case <-c.ended:
	default:
		_ = syscall.Kill(-c.group, syscall.SIGKILL) // fails only if it has just ended
	}
}
