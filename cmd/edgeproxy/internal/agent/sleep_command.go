package agent

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	maxOutput  = 1 << 10                // bytes of a command's last output that the agent keeps
	outputTime = 100 * time.Millisecond // for the last output of a command that has failed
)

// command is a start or stop command that the agent has run. The methods done and kill accept nil.
type command struct {
	group int           // the ID of its process group; 0 if it could not be run
	ended chan struct{} // closed when its shell has ended
	err   error         // valid after that

	mu     sync.Mutex
	output []byte
}

// runCommand starts a shell command. It has its own process group, so a signal to the agent does not end the backend.
func runCommand(text string) *command {
	c := &command{ended: make(chan struct{})}
	cmd := shell(text)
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

// result describes how the command has ended.
func (c *command) result() string {
	select {
	case <-c.ended:
	default:
		return "it still runs"
	}
	if c.err == nil {
		return "exit status 0"
	}
	return c.err.Error()
}

// kill ends the command with its children, unless its shell has ended.
func (c *command) kill() {
	if c == nil {
		return
	}
	select {
	case <-c.ended:
	default:
		_ = syscall.Kill(-c.group, syscall.SIGKILL) // fails only if it has just ended
	}
}
