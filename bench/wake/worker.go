//go:build linux

package main

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
	"golang.org/x/sys/unix"
)

const proxyd = "/lib/systemd/systemd-socket-proxyd"

// worker is a backend that needs time to load. One goroutine starts and stops it.
type worker struct {
	name     string
	region   int
	host     *hosts.Host
	addr     string // at which the POPs reach it
	loadTime time.Duration

	server    *http.Server
	startedAt time.Time
	runs      []time.Duration // from each start to its stop
	idles     []time.Duration // from the end of the last job to each stop

	isRunning atomic.Bool
	usedAt    atomic.Pointer[time.Time] // when it last ended a job, or its loading
}

// start returns when the worker listens at addr. It does nothing if the worker runs.
func (w *worker) start(ctx context.Context, addr string) error {
	if w.isRunning.Swap(true) {
		return nil
	}
	w.startedAt, w.server = time.Now(), &http.Server{Handler: w}
	hosts.Sleep(ctx, w.loadTime)
	w.usedAt.Store(new(time.Now()))
	ln, err := w.listen(addr)
	if err == nil {
		go w.server.Serve(ln)
	}
	return err
}

// stop ends the worker at once, so its jobs fail.
func (w *worker) stop() {
	if w.isRunning.Swap(false) {
		w.server.Close()
		w.runs = append(w.runs, time.Since(w.startedAt))
		w.idles = append(w.idles, time.Since(*w.usedAt.Load()))
	}
}

func (w *worker) listen(addr string) (ln net.Listener, err error) {
	err = w.host.Do(func() error { ln, err = net.Listen("tcp", addr); return err })
	return ln, err
}

// ServeHTTP sleeps for the time that a job names.
func (w *worker) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	if work, err := time.ParseDuration(r.FormValue("work")); err == nil {
		time.Sleep(work)
		w.usedAt.Store(new(time.Now()))
	}
}

// followAgent starts and stops the worker by the lines that an agent's commands write to a named pipe, until ctx ends.
func (w *worker) followAgent(ctx context.Context, pipe string) error {
	commands, err := os.OpenFile(pipe, os.O_RDWR, 0) // being a writer too, it sees no end between two commands
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { commands.Close() })
	lines := bufio.NewScanner(commands)
	for lines.Scan() {
		if lines.Text() == "stop" {
			w.stop()
		} else if err := w.start(ctx, w.addr); err != nil {
			return err
		}
	}
	return lines.Err()
}

// followSocket holds the worker's public socket in systemd's place, until ctx ends. A connection starts the worker and
// then the peer, and the end of the peer stops the worker.
func (w *worker) followSocket(ctx context.Context, exitIdleTime time.Duration) error {
	ln, err := w.listen(w.addr)
	if err != nil {
		return err
	}
	defer ln.Close()
	socket, err := ln.(*net.TCPListener).File()
	if err != nil {
		return err
	}
	defer socket.Close()
	inner := fmt.Sprint("127.0.0.1:", hosts.NewPort())
	for err == nil && awaitConnection(ctx, socket) {
		if err = w.start(ctx, inner); err == nil {
			err = w.host.Run(proxydCommand(ctx, socket, inner, exitIdleTime))
		}
		w.stop()
	}
	return err
}

// awaitConnection waits until a listening socket has a connection to accept. It returns false if ctx ends first.
func awaitConnection(ctx context.Context, socket *os.File) bool {
	fds := []unix.PollFd{{Fd: int32(socket.Fd()), Events: unix.POLLIN}}
	for ctx.Err() == nil {
		if n, _ := unix.Poll(fds, 500); n > 0 { // the time only limits the wait for ctx
			return true
		}
	}
	return false
}

// proxydCommand returns the peer, which inherits the socket as sd_listen_fds(3) describes.
func proxydCommand(ctx context.Context, socket *os.File, to string, exitIdleTime time.Duration) *exec.Cmd {
	script := fmt.Sprintf("LISTEN_FDS=1 LISTEN_PID=$$ exec %s --exit-idle-time=%dms %s", proxyd, exitIdleTime.Milliseconds(), to)
	cmd := exec.CommandContext(ctx, "sh", "-c", script)
	cmd.ExtraFiles = []*os.File{socket}
	cmd.SysProcAttr = &unix.SysProcAttr{Setpgid: true} // so that Ctrl-C reaches only the benchmark
	return cmd
}
