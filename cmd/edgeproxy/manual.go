package main

import (
	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
)

// newManual writes the manual pages that the packages hold, one for each command.
func newManual() *cobra.Command {
	return &cobra.Command{
		Use:               "manual directory",
		Hidden:            true,
		Short:             "Write the manual pages",
		Long:              `Writes a manual page for each command into a directory, for packages.`,
		Example:           `  edgeproxy manual /usr/local/share/man/man1`,
		Args:              checkArgs("a directory"),
		ValidArgsFunction: completeFiles,
		RunE: func(cmd *cobra.Command, args []string) error {
			keepLineBreaks(cmd.Root())
			return doc.GenManTree(cmd.Root(), &doc.GenManHeader{Section: "1", Source: "edgeproxy " + version()}, args[0])
		},
	}
}

// keepLineBreaks marks the help of cmd and its subcommands as preformatted, so that its tables stay tables.
func keepLineBreaks(cmd *cobra.Command) {
	cmd.Long = "```\n" + cmd.Long + "\n```"
	for _, sub := range cmd.Commands() {
		keepLineBreaks(sub)
	}
}
