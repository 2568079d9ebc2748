package handover

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"
)

// Successor is the new process, which is to replace this one.
type Successor struct {
	PID     int
	process *os.Process
	control *controlConn
	exited  chan struct{} // closed when the process has exited
	status  string        // such as "exit status 1", once exited is closed; "" if the process is no child of this one
}

// Start starts the command and passes it copies of the sockets and the state, encoded
// as JSON. The caller keeps its own sockets and closes them. Start sets the command's
// ExtraFiles and adds Variable to its environment.
func Start(cmd *exec.Cmd, sockets []Socket, state any) (*Successor, error) {
	body, err := json.Marshal(state)
	if err != nil {
		return nil, err
	}
	local, remote, err := streamPair()
	if err != nil {
		return nil, fmt.Errorf("cannot create the socket between the old and the new process of the upgrade: %w", err)
	}
	defer remote.Close()
	control, err := newControlConn(local)
	if err != nil {
		return nil, err
	}
	// Write the state first: if the new process exits early, a later write would fail.
	if err := control.send(message{State: body, ReadsFailed: true}); err != nil {
		control.conn.Close()
		return nil, fmt.Errorf("cannot send this POP's state to the new process: %w", err)
	}
	names := []string{controlSocket}
	cmd.ExtraFiles = []*os.File{remote}
	for _, s := range sockets {
		names = append(names, s.Name)
		cmd.ExtraFiles = append(cmd.ExtraFiles, s.File)
	}
	cmd.Env = append(cmd.Env, Variable+"="+strings.Join(names, ","))
	h := &Successor{control: control, exited: make(chan struct{})}
	if err := h.start(cmd); err != nil {
		control.conn.Close()
		return nil, fmt.Errorf("cannot start the new process %s: %w", cmd.Path, err)
	}
	return h, nil
}

// start starts the command. Under systemd it becomes a child of systemd.
func (h *Successor) start(cmd *exec.Cmd) error {
	if os.Getenv("NOTIFY_SOCKET") == "" {
		if err := cmd.Start(); err != nil {
			return err
		}
		h.PID, h.process = cmd.Process.Pid, cmd.Process
		go func() {
			defer close(h.exited)
			_ = cmd.Wait() // the state has the same information
			h.status = cmd.ProcessState.String()
		}()
		return nil
	}
	pid, err := startOrphan(cmd)
	if err != nil {
		return err
	}
	h.PID = pid
	h.process, err = os.FindProcess(pid)
	go func() { // no signal tells of the end of a process that is no child
		defer close(h.exited)
		for h.process.Signal(syscall.Signal(0)) == nil {
			<-time.After(50 * time.Millisecond)
		}
	}()
	return err
}

// Ready waits until the new process has started successfully, and returns its version.
func (h *Successor) Ready(ctx context.Context) (version string, err error) {
	m, err := h.receive(ctx)
	if err != nil {
		return "", fmt.Errorf("the new process (pid %d) did not start: %w", h.PID, err)
	}
	return m.Ready, nil
}

// Give tells the new process that this one has closed what only one process can have.
func (h *Successor) Give() error { return h.control.send(message{Yours: true}) }

// Serving waits until the new process serves. It returns the names of the sockets that
// the new process does not serve.
func (h *Successor) Serving(ctx context.Context) (unserved []string, err error) {
	m, err := h.receive(ctx)
	if err == nil && !m.Serving {
		err = fmt.Errorf("internal error: it sent the unexpected message %+v", m)
	}
	if err != nil {
		return nil, fmt.Errorf("the new process (pid %d) did not take over: %w", h.PID, err)
	}
	h.control.conn.Close()
	return m.Without, nil
}

// exitTimeout is the time that a failed process has to write its log.
const exitTimeout = 3 * time.Second

// receive returns the next message. If the new process reports a failure, it waits for its exit and returns the cause.
func (h *Successor) receive(ctx context.Context) (message, error) {
	m, err := h.control.receive(ctx)
	if errors.Is(err, errPeerEnded) {
		return m, h.exitError()
	}
	if m.Failed == "" {
		return m, err
	}
	ctx, cancel := context.WithTimeout(ctx, exitTimeout)
	defer cancel()
	// Wait, so that Kill does not cut the log short. The error only says that the process has exited or the time is over.
	_, _ = h.control.receive(ctx)
	return m, errors.New(m.Failed)
}

// exitError returns the error for a process that has closed the connection without a cause. It has the exit status if that is known.
func (h *Successor) exitError() error {
	select {
	case <-h.exited:
		if h.status != "" {
			return fmt.Errorf("it has exited (%s): see its log for the reason", h.status)
		}
	case <-time.After(exitTimeout):
	}
	return errPeerEnded
}

// Kill ends the new process and returns when it has exited.
func (h *Successor) Kill() {
	// Kill it before the connection closes: the new process would take over if it saw
	// that. The error does not matter, because the process may have exited already.
	_ = h.process.Kill()
	<-h.exited
	h.control.conn.Close()
}
