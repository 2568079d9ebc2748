package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/setup"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/spf13/cobra"
)

// upgradeTimeout is the time that the new process has to become ready, or if it fails, the previous
// binary to be back.
const upgradeTimeout = 90 * time.Second

// maxUnanswered is the number of requests in a row without an answer after which the API has left its address. While
// the processes change, its socket stays open and requests wait.
const maxUnanswered = 50

func newUpgrade(c *cli) *cobra.Command {
	t := &target{cli: c}
	cmd := &cobra.Command{
		Use:        "upgrade",
		SuggestFor: []string{"restart", "reload"},
		Short:      "Switch the running POP to the installed binary",
		Long: `Starts the installed binary with the path and arguments of the running POP. The
new process takes over the database, the mesh membership and the listeners. No
client is refused. Open connections continue in the old process until they end,
or for --upgrade-drain-secs, and they still count as load. Several old processes
can drain at the same time. If clients wait for a sleeping backend, the upgrade
first waits up to 60 s for them.

If the new process cannot read its settings, nothing changes. If it fails later,
the previous binary takes over again. SIGUSR2 also starts an upgrade, and the
result is in the log. A POP with strict_limits, or a container's main process,
cannot upgrade: restart it instead.` + runningHelp,
		Example: `  edgeproxy pop upgrade
  edgeproxy pop upgrade --api 10.50.0.1:8180 --token @token --json`,
		Args: checkArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			began := time.Now()
			var before api.Status
			var up api.Upgrade
			if err := t.callPOP(cmd, func(ctx context.Context, pop *api.Client) (err error) {
				if before, err = pop.Status(ctx); err != nil {
					return err
				}
				if n := before.AwaitingStart; n > 0 {
					t.cli.printStderr(fmt.Sprintf("waiting up to 60 s until a sleeping backend has started for %s of this POP", plural(int(n), "client")))
				}
				up, err = pop.Upgrade(ctx)
				return err
			}); err != nil {
				return err
			}
			if err := t.waitForTakeover(cmd, before, up.PID); err != nil {
				return err
			}
			return t.cli.printText(up, fmt.Sprintf("process %d, version %s, has taken over in %d ms\n", up.PID, printable(up.Version), time.Since(began).Milliseconds()))
		},
	}
	t.addRunningFlags(cmd.Flags())
	return cmd
}

// waitForTakeover waits until process pid answers for the POP and is ready or in maintenance. It returns
// an error if a third process answers, if the API has moved to an unknown address, or after upgradeTimeout.
func (t *target) waitForTakeover(cmd *cobra.Command, before api.Status, pid int) error {
	last := errors.New("the POP did not answer a status request")
	unanswered := 0
	for end := time.Now().Add(upgradeTimeout); time.Now().Before(end); {
		var st api.Status
		err := t.callPOP(cmd, func(ctx context.Context, pop *api.Client) (err error) {
			st, err = pop.Status(ctx)
			return err
		})
		isLost := errors.Is(err, api.ErrUnreachable) || errors.Is(err, errNoPOP) || errors.Is(err, api.ErrToken)
		if unanswered++; !isLost {
			unanswered = 0
		}
		switch {
		case unanswered%maxUnanswered == 0 && isLost && !t.followAPI(cmd, before):
			return fmt.Errorf("the new process %d has started, but the result of the upgrade is unknown: %w\n"+
				`if api_addr has changed, run "edgeproxy status --api" with the new address and token`, pid, err)
		case err != nil:
			last = err // neither process answers during the change
		case st.PID == pid && (st.Ready || st.State == "maintenance"):
			return nil
		case st.PID != pid && st.PID != before.PID:
			return fmt.Errorf("upgrade failed: the new process %d did not take over: the previous binary runs again, as process %d; the log of the POP says why", pid, st.PID)
		}
		if err == nil {
			last = fmt.Errorf("the POP's process %d answers, but is not ready: %v", st.PID, st.Reasons)
		}
		if !loops.Sleep(cmd.Context(), 20*time.Millisecond) {
			return cmd.Context().Err()
		}
	}
	return fmt.Errorf("the new process %d has not taken over within %v: %w", pid, upgradeTimeout, last)
}

// followAPI points t at the API of the POP's next process. It returns false if no address file of this machine
// names such a process at an address that t has not tried.
func (t *target) followAPI(cmd *cobra.Command, before api.Status) bool {
	var local api.PopFile
	if cfg, err := t.config(cmd); err == nil {
		local, _ = readPop(cfg.DBPath + ".pop") // the POP may run on another machine
	}
	for _, pop := range []api.PopFile{local, setup.RunningService()} {
		if pop.Node == before.Node && pop.PID != before.PID && pop.API != t.api {
			t.api = pop.API
			return true
		}
	}
	return false
}
