package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

const commandsPage = "../../docs/reference/commands.md"

const commandsIntro = `# Commands

This page has the text of ~edgeproxy COMMAND --help=all~. It is generated: ~go test ./cmd/edgeproxy -run TestCommandsPage -update~.

A command finds the POP (point of presence) of its machine by ~routing.db.pop~ in the current directory or beside
~EDGEPROXY_DB_PATH~, or else at the API of the package's service, ~127.0.0.1:8180~. In a private mesh, run it with ~sudo~.
Most commands have these flags:

| flag | meaning |
|---|---|
| ~--api HOST:PORT~ | ask another POP |
| ~--token SECRET~ | token for its API, or ~@FILE~; prefer ~EDGEPROXY_API_TOKEN~, because other users can see flags |
| ~--db FILE~ | name the database; commands that read or change rows then need no running POP |
| ~--config FILE~ | read the [settings](settings.md) from this file |
| ~--json~ | print JSON |

~ls~ means ~list~, and ~rm~ means ~remove~ or ~forget~. Plurals work too, and a plural alone lists: ~edgeproxy backends~.
~members~, ~leave~ and ~upgrade~ also work without ~pop~ before them. To start, stop, restart or reload the package's POP, use
~systemctl~; for its log, ~journalctl -u edgeproxy~.

| command | purpose |
|---|---|
`

// TestCommandsPage checks that the reference of commands has their help.
func TestCommandsPage(t *testing.T) {
	var index, sections strings.Builder
	commands(func(cmd *cobra.Command) {
		if !cmd.HasParent() || !cmd.IsAvailableCommand() || cmd.Parent().Hidden || cmd.Parent().Name() == "completion" {
			return
		}
		name := strings.TrimPrefix(cmd.CommandPath(), "edgeproxy ")
		fmt.Fprintf(&index, "| [`%s`](#%s) | %s |\n", name, strings.ReplaceAll(name, " ", "-"), cmd.Short)
		fmt.Fprintf(&sections, "\n## %s\n\n%s", name, commandSection(cmd))
	})
	want := strings.ReplaceAll(commandsIntro, "~", "`") + index.String() + sections.String()
	if *update {
		if err := os.WriteFile(commandsPage, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(commandsPage); err != nil || string(got) != want {
		t.Errorf("%s is out of date (%v): go test ./cmd/edgeproxy -run TestCommandsPage -update", commandsPage, err)
	}
}

func commandSection(cmd *cobra.Command) string {
	help := strings.TrimSpace(strings.ReplaceAll(cmd.Long, targetHelp, ""))
	section := fmt.Sprintf("```text\n%s\n\n%s\n\nExamples:\n%s\n```\n", strings.TrimSuffix(cmd.UseLine(), " [flags]"), help, cmd.Example)
	if cmd.Name() == "serve" || cmd.Name() == "check" {
		return section + "\nEvery [setting](settings.md#all-settings) with a flag can be given.\n"
	}
	if rows := flagRows(cmd); rows != "" {
		section += "\n| flag | meaning | default |\n|---|---|---|\n" + rows
	}
	return section
}

// flagRows returns a table row for each flag that the introduction does not describe.
func flagRows(cmd *cobra.Command) (rows string) {
	common := []string{"api", "token", "db", "config", "json", "help"}
	escape := strings.NewReplacer("|", `\|`, "*", `\*`, "<", `\<`, "\n", " ")
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if f.Hidden || slices.Contains(common, f.Name) {
			return
		}
		value, usage := pflag.UnquoteUsage(f)
		def := "`" + f.DefValue + "`"
		if slices.Contains([]string{"", "0", "0s", "false", "[]"}, f.DefValue) {
			def = ""
		}
		rows += fmt.Sprintf("| `%s` | %s | %s |\n", strings.TrimSpace("--"+f.Name+" "+strings.ToUpper(escape.Replace(value))), escape.Replace(usage), def)
	})
	return rows
}
