package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/deploy"
	"github.com/spf13/cobra"
)

// maxWatch leaves time to take a release back, which the POPs allow for an hour.
const maxWatch = 30 * time.Minute

// errUnfinished ends a deploy after which both the old and the new backends may have clients.
var errUnfinished = errors.New("the deploy is unfinished: stop no backend, and run the command again")

func newDeploy(c *cli) *cobra.Command {
	t := &target{cli: c}
	var cfg deploy.Config
	cmd := &cobra.Command{
		Use:        "deploy APP [BACKEND...]",
		GroupID:    groupAsk,
		SuggestFor: []string{"release", "rollback", "switch"},
		Short:      "Switch an app to a new version, and back if that fails",
		Long: `Switches an app to a new version at all POPs, with zero downtime. Start the new
version beside the old one first. Name it by --port, or by the IDs of its
backends, in which * stands for any text.

The command waits until the new backends pass their health checks, and then
sends all clients to them. It watches the app's requests, and switches back if
they fail more often than before. At the end it waits until the backends that
do not serve have lost their clients. Those stay as drained backends, so a
rollback is a deploy of them.

The exit code tells you what you can stop:

  0  the old version
  1  the new version: nothing was switched, or the release was taken back
  3  neither; run the command again

You can interrupt the command at any moment, and run it again at any POP. With
only APP, it finishes an interrupted deploy, and lists the backends. After exit
code 0 or 1, you can then stop those that it lists as idle.` + runningHelp,
		Example: `  edgeproxy deploy web --port 3001
  edgeproxy deploy web '*-web-v42-*' --watch 2m
  edgeproxy deploy web --json`,
		Args: checkArgs("an APP..."),
		RunE: func(cmd *cobra.Command, args []string) error {
			cfg.App, cfg.Patterns = args[0], args[1:]
			if err := checkDeployFlags(cmd, cfg); err != nil {
				return err
			}
			pop, err := t.findForDeploy(cmd, cfg.App)
			if errors.As(err, new(usageError)) {
				return err
			}
			if err != nil { // an earlier run may have switched
				none := []api.ReleaseBackend{}
				return c.printDeploy(deploy.Result{App: cfg.App, Outcome: deploy.Unfinished, Reason: err.Error(), Serving: none, Idle: none})
			}
			defer pop.Close()
			return c.printDeploy(deploy.Run(cmd.Context(), pop.Client, cfg, c.printStderr))
		},
	}
	t.addRunningFlags(cmd.Flags())
	cmd.Flags().Uint16Var(&cfg.Port, "port", 0, "the new version listens at this `port`, on the machines of the backends that serve now")
	cmd.Flags().DurationVar(&cfg.Wait, "wait", time.Minute, "the longest `duration` to wait for the new backends, and again for the drain")
	cmd.Flags().DurationVar(&cfg.Watch, "watch", 30*time.Second, "`duration` for which failing requests take the release back, up to 30m; 0: never")
	return cmd
}

func checkDeployFlags(cmd *cobra.Command, cfg deploy.Config) error {
	hasPort := cmd.Flags().Changed("port")
	switch {
	case hasPort && cfg.Port == 0:
		return usagef("--port: 0 is out of range; give a port from 1 to 65535")
	case hasPort && len(cfg.Patterns) > 0:
		return usagef("--port and IDs of backends cannot be used together; give one of them")
	case slices.Contains(cmd.Flags().Args(), ""):
		return usagef("an argument is empty, perhaps because a variable is not set; give an APP, and IDs of its backends")
	case cfg.Wait <= 0 || cfg.Wait > maxWait:
		return usagef("--wait: %s is out of range; give a time limit up to 24h, such as 60s", cfg.Wait)
	case cfg.Watch < 0 || cfg.Watch > maxWatch:
		return usagef("--watch: %s is out of range; give a duration up to 30m, or 0 for no watch", cfg.Watch)
	}
	return nil
}

// findForDeploy is findChecked for a token with the role deploy, which may not read the status.
func (t *target) findForDeploy(cmd *cobra.Command, app string) (*popClient, error) {
	pop, err := t.find(cmd)
	if err != nil {
		return nil, err
	}
	err = pop.checkIdentity(cmd.Context(), func(ctx context.Context) (string, error) {
		release, err := pop.AppRelease(ctx, app)
		return release.POP, deploy.ExplainNotFound(err)
	})
	t.cli.warnOfHostAsApp(cmd, pop.Client)
	if err != nil {
		pop.Close()
		return nil, err
	}
	return pop, nil
}

// printDeploy prints the result of a deploy, and returns the error that gives its exit code.
func (c *cli) printDeploy(result deploy.Result) error {
	var rows [][]cell
	for _, b := range result.Serving {
		rows = append(rows, []cell{{text: b.ID}, {text: b.Addr}, {text: b.POP}, {"serving", green}})
	}
	for _, b := range result.Idle {
		rows = append(rows, []cell{{text: b.ID}, {text: b.Addr}, {text: b.POP}, {text: "idle"}})
	}
	printErr := c.printResult(result, func() error {
		if len(rows) == 0 {
			return nil
		}
		return c.printTable([]column{{name: "id"}, {name: "addr"}, {name: "pop"}, {name: "state"}}, rows)
	})
	switch result.Outcome {
	case deploy.Released, deploy.Unchanged:
		if printErr != nil { // exit code 1 would let a pipeline stop the backends that serve
			return errors.Join(printErr, errUnfinished)
		}
		return nil
	case deploy.NotSwitched:
		return fmt.Errorf("%s\nnothing was switched, and the old version still serves", result.Reason)
	case deploy.TakenBack:
		return fmt.Errorf("%s\nthe release was taken back, and the old version serves again", result.Reason)
	}
	return fmt.Errorf("%s\n%w", result.Reason, errUnfinished)
}
