package main

import (
	"context"
	"fmt"
	"time"

	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/setup"
	"github.com/spf13/cobra"
)

// secondPOPDelay is the time that a person gets to cancel the start of a second POP.
const secondPOPDelay = 5 * time.Second

// newHints returns hidden commands for tasks that systemd or a subcommand of pop does. Each fails with the line to run.
func newHints() (all []*cobra.Command) {
	for name, hint := range map[string]string{
		"start":   "systemd starts the POP: sudo systemctl start edgeproxy\non a new machine, use \"edgeproxy init\" or \"edgeproxy join\"",
		"stop":    "systemd stops the POP: sudo systemctl stop edgeproxy\nto send its clients to other POPs first: sudo edgeproxy pop drain NAME --for 1h",
		"restart": "systemd restarts the POP: sudo systemctl restart edgeproxy\nto keep open connections: sudo edgeproxy pop upgrade",
		"reload":  "systemd reloads the POP's settings: sudo systemctl reload edgeproxy\nchanges of backends and services need no reload",
		"logs":    "systemd keeps the POP's log: sudo journalctl -u edgeproxy -f\nfor changes of backends and services: sudo edgeproxy history",
		"members": "the commands are \"edgeproxy pop members\" and \"edgeproxy pop forget\"",
		"leave":   "the command is \"edgeproxy pop leave\"",
		"upgrade": "the command is \"edgeproxy pop upgrade\"",
	} {
		all = append(all, &cobra.Command{
			Use:                name,
			Hidden:             true,
			Short:              "Show the command to use instead of this one",
			Long:               hint,
			Example:            "  edgeproxy " + name,
			Args:               cobra.ArbitraryArgs,
			DisableFlagParsing: true, // "logs -f" gets the same answer
			RunE:               func(*cobra.Command, []string) error { return usagef("%s", hint) },
		})
	}
	return all
}

// warnOfSecondPOP says on a terminal that this machine has the package's POP, and waits for secondPOPDelay. It
// does not ask, because a script on a terminal would wait for ever.
func (c *cli) warnOfSecondPOP(ctx context.Context) {
	if !isTerminal(c.stderr) {
		return
	}
	switch installed, running := setup.ServiceState(ctx); {
	case running:
		c.printStderr("a POP already runs on this machine, as edgeproxy.service")
		c.printStderr(`"sudo edgeproxy status" shows it, "edgeproxy --help" all commands`)
	case installed:
		c.printStderr(`this machine's POP is stopped: "sudo systemctl start edgeproxy"`)
		c.printStderr(`on a new machine, use "sudo edgeproxy init" or "sudo edgeproxy join"`)
	default:
		return
	}
	c.printStderr(fmt.Sprintf("starting a second POP in %v; press Ctrl-C to cancel", secondPOPDelay))
	time.Sleep(secondPOPDelay) // no signal handler is installed yet, so Ctrl-C ends the process
}
