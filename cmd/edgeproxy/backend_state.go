package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/spf13/cobra"
)

// newStateCommands returns the commands that do one thing to each of several backends.
func newStateCommands(t *target) []*cobra.Command {
	enable := &cobra.Command{
		Use:        "enable ID...",
		SuggestFor: []string{"start", "on", "undrain"},
		Short:      "Let backends take new connections",
		Long: `Enables backends: sets healthy = 1, ends a drain, and clears the deleted mark.
If the command fails for one ID, it still changes the other backends.

With --wait it first waits until the backends pass a new health check from
every POP, so that a server that is still starting gets no clients. A backend
that is asleep is started, and the command shows for how long it has waited.`,
		Example: `  edgeproxy backend enable sa-node-1 sa-node-2
  edgeproxy backend enable sa-node-1 --wait 60s
  sqlite3 -cmd '.timeout 5000' routing.db "UPDATE backends SET healthy=1 WHERE region='sa'"`,
	}
	disable := &cobra.Command{
		Use:        "disable ID...",
		SuggestFor: []string{"stop", "off"},
		Short:      "Stop sending new connections to backends",
		Long: `Disables backends (healthy = 0). "backend list" shows them as "unhealthy".
New connections go to other backends, also those of clients that were bound to
a disabled backend. Open connections stay, unless the service closes them
(--end-connections drained, --checks primary).

The backend of an agent stays disabled when the agent restarts. If the agent is
gone for good, remove the backend.`,
		Example: `  edgeproxy backend disable sa-node-1
  sqlite3 -cmd '.timeout 5000' routing.db "UPDATE backends SET healthy=0 WHERE region='sa'"`,
	}
	drain := &cobra.Command{
		Use:   "drain ID...",
		Short: "Drain backends before maintenance",
		Long: `Drains backends before maintenance: new connections go to other backends, and
open connections can finish, unless the service closes them (--end-connections
drained, --checks primary). With --wait the command returns when every POP has
the change and no connection is left. "backend enable" or --off ends the drain.

An open WebSocket makes --wait fail. To let a drain close WebSockets, first run
"edgeproxy service set APP --end-connections drained".`,
		Example: `  edgeproxy backend drain sa-node-1
  edgeproxy backend drain sa-node-1 --wait 60s && systemctl restart myapp
  edgeproxy backend drain --off sa-node-1`,
	}
	remove := &cobra.Command{
		Use:        "remove ID...",
		SuggestFor: []string{"rm", "delete", "del"},
		Short:      "Remove backends",
		Long: `Removes backends from the routing database. Open connections stay, unless the
service closes them (--end-connections drained, --checks primary). To wait until
they have ended, first run "edgeproxy backend drain" with --wait.`,
		Example: `  edgeproxy backend remove sa-node-1
  sqlite3 -cmd '.timeout 5000' routing.db "DELETE FROM backends WHERE id='sa-node-1'"`,
	}

	off := drain.Flags().Bool("off", false, "end the drain, so that the backends take new connections again")
	force := enable.Flags().Bool("force", false, "continue even if "+forceRefusalHelp)
	enable.RunE = t.updateBackends("enabled", addWaitFlag(t.cli, enable, "every POP sends clients to the backends"), func() api.Patch {
		return api.Patch{Healthy: new(true), Draining: new(false), Deleted: new(false), Force: *force}
	})
	disable.RunE = t.updateBackends("disabled", &backendWait{}, func() api.Patch { return api.Patch{Healthy: new(false)} })
	drain.RunE = t.updateBackends("changed", addWaitFlag(t.cli, drain, "no POP has a connection to the backends"), func() api.Patch { return api.Patch{Draining: new(!*off)} })
	remove.RunE = t.removeBackends

	all := []*cobra.Command{enable, disable, drain, remove}
	for _, cmd := range all {
		cmd.Args = checkArgs("an ID...")
	}
	return all
}

// updateBackends returns the function of a command that applies one patch to every backend named.
func (t *target) updateBackends(done string, wait *backendWait, set func() api.Patch) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, ids []string) error {
		return t.callPOPOrFile(cmd, false, func(ctx context.Context, pop api.POP) error {
			changed, changedIDs, goal := []api.Backend{}, []string(nil), goalDrained
			if draining := set().Draining; draining != nil && !*draining {
				goal = goalUp
				if err := wait.until(ctx, pop, goalPassing, ids...); err != nil { // a backend that is starting must get no clients
					return err
				}
			}
			err := forEachID(ids, func(id string) error {
				b, err := pop.UpdateBackend(ctx, id, set())
				if err == nil {
					changed, changedIDs = append(changed, b), append(changedIDs, id)
				}
				return withFlagName(err)
			})
			if goal.check { // the result has the state after the wait
				err = errors.Join(err, wait.until(ctx, pop, goal, changedIDs...), wait.refresh(ctx, pop, changed))
				return errors.Join(t.printChanged(changed, done), err)
			}
			return errors.Join(t.printChanged(changed, done), err, wait.until(ctx, pop, goal, changedIDs...))
		})
	}
}

func (t *target) printChanged(backends []api.Backend, done string) (err error) {
	return t.cli.printResult(backends, func() error {
		for _, b := range backends {
			err = errors.Join(err, t.printBackend(b, done, false, nil))
		}
		return err
	})
}

func (t *target) removeBackends(cmd *cobra.Command, ids []string) error {
	return t.callPOPOrFile(cmd, false, func(ctx context.Context, pop api.POP) error {
		removed := []string{}
		err := forEachID(ids, func(id string) error {
			printEffects := t.watchEffects(pop, id)
			if err := pop.DeleteBackend(ctx, id); err != nil {
				return withFlagName(err)
			}
			printEffects()
			removed = append(removed, id)
			if t.cli.json {
				return nil
			}
			_, err := fmt.Fprintln(t.cli.stdout, printable(id+" removed"))
			return err
		})
		return errors.Join(t.cli.printText(removed, ""), err)
	})
}

// forEachID calls do once for every distinct id, and returns the errors joined.
func forEachID(ids []string, do func(id string) error) error {
	var errs []error
	seen := make([]string, 0, len(ids))
	for _, id := range ids {
		if slices.Contains(seen, id) {
			continue
		}
		seen = append(seen, id)
		errs = append(errs, do(id))
	}
	return errors.Join(errs...)
}
