package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/spf13/cobra"
)

// confirmedCommands can change which clients get in. Each asks all POPs for a confirmation, whatever it has changed.
var confirmedCommands = []string{"service add", "service set", "service remove", "route set", "route remove",
	"client allow", "client deny", "client forget", "token revoke", "apply", "undo"}

func isConfirmed(cmd *cobra.Command) bool {
	_, name, _ := strings.Cut(cmd.CommandPath(), " ")
	return slices.Contains(confirmedCommands, name)
}

// addConfirmFlags gives the flag --wait to the confirmedCommands below cmd.
func addConfirmFlags(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		addConfirmFlags(sub)
	}
	if isConfirmed(cmd) {
		wait := cmd.Flags().Duration("wait", 0,
			"wait until the change applies at all POPs; fail with exit code 1 if that takes longer than this `duration`, such as 10s")
		cmd.PreRunE = func(*cobra.Command, []string) error { return checkWait(cmd, *wait, api.MaxConfirmWait) }
	}
}

func checkWait(cmd *cobra.Command, wait, most time.Duration) error {
	if cmd.Flags().Changed("wait") && (wait < time.Millisecond || wait > most) {
		return usagef("--wait: %s is out of range; give a time limit up to %.0fs, such as 5s", wait, most.Seconds())
	}
	return nil
}

// needsConfirmation reports whether cmd is one of confirmedCommands, and not its preview.
func needsConfirmation(cmd *cobra.Command) bool {
	dryRun, _ := cmd.Flags().GetBool("dry-run")
	yes, _ := cmd.Flags().GetBool("yes")
	return isConfirmed(cmd) && !dryRun && (yes || cmd.Name() != "undo")
}

// confirm warns of the POPs at which the change of cmd does not apply yet. With --wait they are an error.
func (c *cli) confirm(cmd *cobra.Command, pop *api.Client) error {
	wait, _ := cmd.Flags().GetDuration("wait")
	confirmed, err := pop.Confirm(cmd.Context(), api.Confirm{Wait: wait.Milliseconds()})
	var lines []string
	if err != nil {
		lines = []string{"cannot ask whether the change applies at the other POPs:", err.Error()}
	} else if len(confirmed.Pending) > 0 {
		lines = []string{"the change does not apply yet at these POPs:"}
	} else {
		return nil
	}
	for _, p := range confirmed.Pending {
		lines = append(lines, p.POP+": "+p.Reason)
	}
	c.printEffect(lines[0])
	for _, line := range human.CutList(lines[1:], 20, "") {
		indent := "  "
		for part := range strings.Lines(wrap("", line, textWidth-len("edgeproxy:     "))) {
			c.printStderr(indent + strings.TrimSpace(part))
			indent = "    "
		}
	}
	if wait > 0 {
		return fmt.Errorf("the change is saved, but not confirmed by all POPs within %s", wait)
	}
	return nil
}
