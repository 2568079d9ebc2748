package upgrade

import (
	"context"
	"net"
	"os"
	"os/exec"
	"runtime"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/handover"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/rs/zerolog"
)

const (
	readyTimeout   = 30 * time.Second // for the new process to start and read its settings
	servingTimeout = time.Minute      // for the new process to serve after this one has released the rest
	successorRetry = 5 * time.Second  // pause before another successor is started
)

// Handover is the new process, called the successor, with everything that is passed to it. If a
// successor fails, the next one gets the same.
type Handover struct {
	State   State
	Reports net.Conn  // the successor reads this process's connection counts from the other end
	KeysAt  time.Time // the file of WriteKeys has the bindings up to this time

	sockets     []handover.Socket
	peerReports *os.File            // among the sockets; nil if it could not be created
	successor   *handover.Successor // nil until it has started
	command     func() *exec.Cmd
	log         zerolog.Logger
}

// Add adds sockets or files with this name. The handover closes them.
func (h *Handover) Add(name string, files ...*os.File) {
	for _, f := range files {
		h.sockets = append(h.sockets, handover.Socket{Name: name, File: f})
	}
}

// AddService adds the sockets of the services that listen at addr. The handover closes them.
func (h *Handover) AddService(addr string, files ...*os.File) {
	h.Add(socketServicePrefix+addr, files...)
	h.State.Services = append(h.State.Services, addr)
}

// prepare returns the handover without a successor.
func (u *Upgrader) prepare() (h *Handover, err error) {
	h = &Handover{command: u.command, log: u.log}
	defer func() {
		if err != nil {
			h.Close()
		}
	}()
	if err := u.pop.Prepare(h); err != nil {
		return h, err
	}
	reader, writer, err := handover.Mailbox()
	if err != nil {
		return h, err
	}
	h.Add(SocketDraining, reader)
	defer writer.Close()
	h.Reports, err = net.FileConn(writer)
	return h, err
}

// PID returns the process ID of the successor.
func (h *Handover) PID() int { return h.successor.PID }

// Close closes everything that was passed to the successor. It does not end the successor.
func (h *Handover) Close() {
	h.closeSockets()
	if h.Reports != nil {
		h.Reports.Close()
	}
}

func (h *Handover) closeSockets() {
	for _, s := range h.sockets {
		s.File.Close()
	}
	h.sockets = nil
}

// startSuccessor starts the new process and waits until it has read its settings.
func (h *Handover) startSuccessor(ctx context.Context, cmd *exec.Cmd) (version string, err error) {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if h.successor, err = handover.Start(cmd, h.sockets, h.State); err != nil {
		return "", err
	}
	if version, err = h.successor.Ready(ctx); err != nil {
		h.successor.Kill()
		return "", err
	}
	return version, nil
}

// Finish lets the successor take over and returns when it serves, with the names of the sockets that it
// does not serve. The caller must first close everything that only one process can have. If the
// successor fails, Finish starts others, of the binary that runs, until one serves. It returns an error
// only if ctx ends first; then there is no successor.
func (h *Handover) Finish(ctx context.Context) (unserved []string, err error) {
	unserved, err = h.finish(ctx, servingTimeout)
	for timeout := 2 * servingTimeout; err != nil; timeout *= 2 { // double the timeout each time: the machine may be slow
		h.log.Error().Err(err).Msg("upgrade failed, rolling back to the previous binary; clients are still served")
		if _, err = h.startSuccessor(ctx, runningBinary(h.command())); err == nil {
			unserved, err = h.finish(ctx, timeout)
		}
		if err == nil {
			break
		}
		if !loops.Sleep(ctx, successorRetry) {
			return nil, ctx.Err()
		}
	}
	h.closeSockets() // otherwise these copies keep addresses open that the successor does not serve
	return unserved, nil
}

// finish lets the successor take over. On an error the successor is killed.
func (h *Handover) finish(ctx context.Context, timeout time.Duration) (unserved []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err = h.successor.Give(); err == nil {
		unserved, err = h.successor.Serving(ctx)
	}
	if err != nil {
		h.successor.Kill()
	}
	return unserved, err
}

// runningBinary makes cmd start the binary of this process, even if the file at its
// path has changed. That works on Linux only.
func runningBinary(cmd *exec.Cmd) *exec.Cmd {
	if runtime.GOOS == "linux" {
		cmd.Path = "/proc/self/exe"
	}
	return cmd
}
