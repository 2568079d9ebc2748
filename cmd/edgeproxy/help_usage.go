package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// firstCommands begin the top-level help, in this order. They are in no group.
var firstCommands = []string{"expose", "status", "requests", "apply", "init", "join", "lab"}

// printUsage prints the part of the help that follows the description. It is no template of cobra, because
// templates call methods by name, and the linker would have to keep megabytes of unused ones.
func printUsage(cmd *cobra.Command) error {
	usage := "Usage:\n  " + cmd.UseLine() + "\n"
	if cmd.HasAvailableSubCommands() {
		usage += "  " + cmd.CommandPath() + " [command]\n"
	}
	if len(cmd.Aliases) > 0 {
		usage += helpSection("Aliases:", "  "+cmd.NameAndAliases())
	}
	usage += helpSection("Examples:", cmd.Example)
	usage += commandSections(cmd)
	usage += helpSection("Flags:", flagUsages(cmd.LocalFlags(), helpWidth))
	usage += helpSection("Global Flags:", flagUsages(cmd.InheritedFlags(), helpWidth))
	if cmd.HasAvailableSubCommands() {
		usage += fmt.Sprintf("\nUse \"%s [command] --help\" for more information about a command.\n", cmd.CommandPath())
	}
	_, err := fmt.Fprint(cmd.OutOrStderr(), usage)
	return err
}

// commandSections lists the subcommands of cmd under the titles of their groups.
func commandSections(cmd *cobra.Command) string {
	first, byGroup := make([]string, len(firstCommands)), map[string]string{}
	for _, sub := range cmd.Commands() {
		line := fmt.Sprintf("  %-*s %s\n", sub.NamePadding(), sub.Name(), sub.Short)
		if i := slices.Index(firstCommands, sub.Name()); i >= 0 && !cmd.HasParent() {
			first[i] = line
		} else if sub.IsAvailableCommand() || sub.Name() == "help" {
			byGroup[sub.GroupID] += line
		}
	}
	if len(cmd.Groups()) == 0 {
		return helpSection("Available Commands:", byGroup[""])
	}
	text := helpSection("Begin here:", strings.Join(first, ""))
	for _, group := range cmd.Groups() {
		text += helpSection(group.Title, byGroup[group.ID])
	}
	return text + helpSection("Additional Commands:", byGroup[""])
}

// flagUsages lists flags in lines of this width. pflag writes [=true|false] after each switch, so it gets copies
// whose values lack the method IsBoolFlag.
func flagUsages(flags *pflag.FlagSet, width int) string {
	copies := pflag.FlagSet{SortFlags: flags.SortFlags}
	flags.VisitAll(func(f *pflag.Flag) {
		shown := *f
		if f.Value.Type() == "bool" {
			shown.Value = struct{ pflag.Value }{f.Value}
		}
		copies.AddFlag(&shown)
	})
	return copies.FlagUsagesWrapped(width)
}

// helpSection returns lines under their title, or "" if there are none.
func helpSection(title, lines string) string {
	if lines == "" {
		return ""
	}
	return "\n" + title + "\n" + strings.TrimRight(lines, " \n") + "\n"
}
