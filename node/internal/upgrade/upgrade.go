// Package upgrade replaces the process of a running POP by a new one, for example by a newer binary.
// Clients can connect at all times, and connections that are open stay in the old process until they
// end.
//
// In the old process:
//
//	u := upgrade.New(pop, command, log)
//	result, err := u.Upgrade(ctx) // for an operator; returns when the new process is ready
//
//	h := u.Wait(ctx)              // meanwhile; nil if ctx ends without an upgrade
//	…                             // close what only one process can have
//	unserved, err := h.Finish(ctx)
//	…                             // drain
//	h.Close()
//
// In the new process, with the sockets that package handover inherits:
//
//	err := inherited.State(&state)    // a State
//	…                             // open what both processes can have
//	err = upgrade.Await(ctx, inherited, version)
//	…                             // open the rest, and serve
//	err = inherited.Serving(unserved...)
//
// The old process goes through these states:
//
//	serving ─ Upgrade: successor ready ─ retired: only the proxy runs ─ successor serves ─ draining ─ ended
//	              └─ not ready: serving                 └─ it does not serve: start another one, of the binary that runs
//
// Only one process at a time has the database, the membership and the API. The old process accepts
// clients with its last routing snapshot until the successor accepts them from the same sockets.
//
// The new process counts the connections of those that still drain (draining.go).
package upgrade

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/node/internal/installation"
	"github.com/rs/zerolog"
)

// POP is the POP that this process runs and hands over.
type POP interface {
	// Prepare adds copies of the sockets to h, and the state. Until Resume is called, the POP must
	// not open or close listeners.
	Prepare(h *Handover) error
	// Resume is called if the upgrade failed, also if Prepare did. This process continues to serve.
	Resume()
}

// Upgrader upgrades the POP of this process, once. It is safe for concurrent use.
type Upgrader struct {
	pop     POP
	command func() *exec.Cmd
	log     zerolog.Logger

	upgrading sync.Mutex     // locked by Upgrade; stays locked if the upgrade succeeds
	handovers chan *Handover // from Upgrade to Wait
	closed    chan struct{}  // closed when Wait has returned
	retired   atomic.Bool
}

// New returns the upgrader of a POP. command returns the command that starts the binary that is on the
// disk at that time. It is nil if the POP cannot be upgraded.
func New(pop POP, command func() *exec.Cmd, log zerolog.Logger) *Upgrader {
	return &Upgrader{pop: pop, command: command, log: log, handovers: make(chan *Handover), closed: make(chan struct{})}
}

// Refusal returns the reason why this process can never be upgraded, or "" if it can.
func (u *Upgrader) Refusal() string {
	switch {
	case u.command == nil:
		return "this POP cannot be upgraded, because it runs inside another program (a test lab)"
	case installation.ContainerEndsWithProcess():
		return "this POP is process 1 of a container, or process 1 waits for it, so the container would end when the old process exits: start a new container instead"
	case diesWithMainProcess():
		return "systemd would end the new process together with the old one: set Type=notify in the unit, as in deploy/edgeproxy.service, and restart the POP"
	}
	return ""
}

// diesWithMainProcess reports whether this is the main process of a systemd service that
// cannot get another one, because it has no way to tell systemd.
func diesWithMainProcess() bool {
	if os.Getenv("NOTIFY_SOCKET") != "" || os.Getenv("INVOCATION_ID") == "" {
		return false
	}
	if main := os.Getenv("SYSTEMD_EXEC_PID"); main != "" { // since systemd 248
		return main == strconv.Itoa(os.Getpid())
	}
	return os.Getppid() == 1
}

// Upgrade starts the new process and returns when that has read its settings and Wait has returned its
// handover. The log reports the rest of the upgrade. The caller checks Refusal first.
func (u *Upgrader) Upgrade(ctx context.Context) (api.Upgrade, error) {
	if !u.upgrading.TryLock() {
		return api.Upgrade{}, fmt.Errorf("%w: an upgrade is already in progress", api.ErrConflict)
	}
	result, err := u.upgrade(ctx)
	if err != nil {
		u.pop.Resume()
		u.upgrading.Unlock()
	}
	return result, err
}

func (u *Upgrader) upgrade(ctx context.Context) (result api.Upgrade, err error) {
	h, err := u.prepare()
	if err != nil {
		return result, fmt.Errorf("cannot pass the sockets to the new process: %w", err)
	}
	defer func() {
		if err != nil {
			h.Close()
		}
	}()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { // end the upgrade if this process is told to shut down
		select {
		case <-u.closed:
			cancel()
		case <-ctx.Done():
		}
	}()
	version, err := h.startSuccessor(ctx, u.command())
	if err != nil {
		return result, fmt.Errorf("not upgraded, the old process keeps serving: %w", err)
	}
	result = api.Upgrade{PID: h.PID(), Version: version} // Wait's caller may replace the process
	select {
	case u.handovers <- h:
	case <-u.closed:
		h.successor.Kill()
		return api.Upgrade{}, fmt.Errorf("%w: this POP is draining", api.ErrConflict)
	}
	u.log.Info().Int("pid", result.PID).Str("version", version).Msg("upgrading: the new process takes over")
	return result, nil
}

// Wait returns the handover of the first upgrade whose new process is ready, and from then on this
// process is retired. The caller closes the handover. Wait returns nil if ctx ends first. It can be
// called only once: later upgrades are refused.
func (u *Upgrader) Wait(ctx context.Context) *Handover {
	defer close(u.closed)
	select {
	case <-ctx.Done():
		return nil
	case h := <-u.handovers:
		u.retired.Store(true)
		return h
	}
}

// Retired reports whether a new process has replaced this one or is about to.
func (u *Upgrader) Retired() bool { return u.retired.Load() }

// Close waits until an upgrade that is under way has failed, if this process is not retired. It must be
// called after Wait and before the process exits: the new process would take the exit for its turn to
// take over.
func (u *Upgrader) Close() {
	if !u.Retired() {
		u.upgrading.Lock()
	}
}
