package main

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"
)

func newHealthcheck(c *cli) *cobra.Command {
	t := &target{cli: c, needsNoToken: true}
	var alive bool
	cmd := &cobra.Command{
		Use:     "healthcheck",
		GroupID: groupPOP,
		Short:   "Check whether a running POP is ready for traffic",
		Long: `Asks a running POP whether it is ready for traffic. If it is not, the command
prints the reasons and exits with 1: the POP is starting, is draining, or cannot
read its database. The command is made for container engines, so it needs no
shell, curl or token. With --alive it checks only that the process answers.
The timeout is 10 seconds.

The command asks the POP at --api, or else the POP of this machine. It reads
that POP's address from routing.db.pop, beside the database (EDGEPROXY_DB_PATH).`,
		Example: `  edgeproxy healthcheck
  edgeproxy healthcheck --alive --api 127.0.0.1:8180`,
		Args: checkArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			pop, err := t.find(cmd)
			if err != nil {
				return err
			}
			defer pop.Close()
			if alive {
				if err := pop.Health(cmd.Context()); err != nil {
					return err
				}
				_, err := fmt.Fprintln(c.stdout, "alive")
				return err
			}
			ready, reasons, err := pop.Ready(cmd.Context())
			if err != nil {
				return err
			}
			if !ready {
				return notReady(reasons)
			}
			_, err = fmt.Fprintln(c.stdout, "ready")
			return err
		},
	}
	t.addAPIFlags(cmd.Flags())
	cmd.Flags().BoolVar(&alive, "alive", false, "check only that the process is alive, not that it is ready for traffic")
	return cmd
}

// notReady returns an error with one line for each reason.
func notReady(reasons []string) error {
	var errs []error
	for _, r := range reasons {
		errs = append(errs, errors.New("not ready: "+r))
	}
	if errs == nil {
		return errors.New("not ready")
	}
	return errors.Join(errs...)
}
