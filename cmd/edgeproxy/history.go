package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/user"
	"slices"
	"strconv"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
	"github.com/spf13/cobra"
)

func newHistory(c *cli) *cobra.Command {
	t := &target{cli: c}
	var q api.ChangeQuery
	cmd := &cobra.Command{
		Use:        "history [CHANGE]",
		GroupID:    groupAsk,
		SuggestFor: []string{"log", "changes", "audit"},
		Short:      "Show the changes that operators made",
		Long: `Shows the changes that operators made on all POPs, newest first: the time, the
author, and the old and new values. Backends that register themselves are not
included. A deploy is one entry, with its result. With CHANGE, the command shows
only that change, in full.

If the author is the name of an API token, it is verified. An author of the form
user@machine is not verified. Programs that write to routing.db directly, such
as sqlite3, are recorded without an author.

"edgeproxy undo CHANGE" reverts a change.` + runningHelp,
		Example: `  edgeproxy history --since 1h
  edgeproxy history --table backends --id web-1
  edgeproxy history us-1:5311 --json`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 1 {
				return usagef("history got %d arguments, but takes at most one: give the ID of one change, such as us-1:5311", len(args))
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				q.Change = args[0]
			}
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				all, err := pop.Changes(ctx, q)
				if err != nil {
					return err
				}
				return t.cli.printResult(all, func() error {
					c.warnOfSilent(ctx, pop)
					return c.printChanges(all, q.Change != "")
				})
			})
		},
	}
	t.addRunningFlags(cmd.Flags())
	cmd.Flags().DurationVar(&q.Since, "since", 0, "only changes of the last `duration`, such as 1h")
	cmd.Flags().StringVar(&q.Table, "table", "", "only changes of this `table`, such as backends")
	cmd.Flags().StringVar(&q.ID, "id", "", "only changes of the row with this `id`")
	cmd.Flags().IntVar(&q.Limit, "limit", 0, "maximum `number` of changes (default 100)")
	return cmd
}

// warnOfSilent names the POPs whose latest changes may be missing.
func (c *cli) warnOfSilent(ctx context.Context, pop *api.Client) {
	members, err := pop.Members(ctx)
	if err != nil {
		return // the history is useful without the warning
	}
	for _, m := range members {
		if m.Status == "failed" {
			c.printStderr("POP " + m.Name + " does not answer: its latest changes may be missing")
		}
	}
}

func newUndo(c *cli) *cobra.Command {
	t := &target{cli: c}
	write, force := false, false
	cmd := &cobra.Command{
		Use:     "undo CHANGE...",
		GroupID: groupAsk,
		Short:   "Revert a change on all POPs",
		Long: `Shows the values that would be written to revert the changes. Values that were
changed again later are kept, and are listed too. Nothing is written without
--yes. The exit code is 1 if --yes finds nothing to write.

An undo is a normal change: "edgeproxy history" shows it, and you can undo it
to get the first change back. Tokens are never restored.` + runningHelp,
		Example: `  edgeproxy undo us-1:5311
  edgeproxy undo us-1:5311 --yes
  edgeproxy undo us-1:5311 us-1:5312 --yes`,
		Args: checkArgs(`a CHANGE from "edgeproxy history"...`),
		RunE: func(cmd *cobra.Command, args []string) error {
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				undo := api.Undo{Changes: args, Write: write, Force: force}
				done, err := pop.Undo(ctx, undo)
				if err != nil {
					return err
				}
				err = c.printResult(done, func() error { return c.printUndone(done, undo) })
				if err == nil && write && done.Rows == 0 {
					return errors.New(`nothing was undone; to see whether the rows were changed again, run "edgeproxy history"`)
				}
				return err
			})
		},
	}
	t.addRunningFlags(cmd.Flags())
	cmd.Flags().BoolVar(&write, "yes", false, "undo the changes; without this flag the command only shows what it would do")
	cmd.Flags().BoolVar(&force, "force", false, forceGuardHelp)
	return cmd
}

// printUndone prints what an undo has written, or would write.
func (c *cli) printUndone(done api.Undone, undo api.Undo) error {
	var lines []string
	for i, s := range done.Skipped {
		if more := len(done.Skipped) - i; i == maxLines && more > 1 {
			lines = append(lines, fmt.Sprintf("  %d more are not undone; --json lists them", more))
			break
		}
		cell, _ := asFlag(api.Cell{Table: s.Table, Key: s.Key, Column: s.Column})
		line := fmt.Sprintf("  %s %s: not undone: %s", cell.Table, strings.TrimSpace(cell.Key+" "+cell.Column), s.Reason)
		if s.POP != "" {
			line += " at " + s.POP
		}
		if !s.At.IsZero() {
			line += ", " + human.Time(s.At)
		}
		lines = append(lines, line)
	}
	if !undo.Write && len(done.Warnings)+len(done.Notes) > 0 { // the POP words them as if the change were made
		c.printStderr("nothing has changed yet; the warnings and notes describe the mesh after --yes")
	}
	c.printWarnings(done.Warnings)
	lines = append(lines, indent("note: ", done.Notes)...)
	switch {
	case done.Rows == 0:
		lines = append(lines, "nothing to write")
	case undo.Write:
		lines = append(lines, fmt.Sprintf("written as %s", done.Change))
	case undo.Force:
		lines = append(lines, "to write this: edgeproxy undo "+strings.Join(undo.Changes, " ")+" --force --yes")
	default:
		lines = append(lines, "to write this: edgeproxy undo "+strings.Join(undo.Changes, " ")+" --yes")
	}
	if err := c.printData(describeCells(done.Cells, done.Rows, false, true)); err != nil {
		return err
	}
	return c.printLines(lines)
}

// printChanges prints a history for people.
func (c *cli) printChanges(all []api.Change, whole bool) error {
	if len(all) == 0 {
		return c.print("no changes\n")
	}
	var lines []string
	for _, change := range all {
		head := change.Change + "  " + human.Time(change.At) + "  "
		if change.By != "" {
			head += change.By + ", "
		}
		head += change.Via
		if len(change.Undoes) > 0 {
			head += " of " + strings.Join(change.Undoes, " ")
		}
		if change.Result != "" {
			head += ": " + change.Result
		}
		lines = append(lines, head)
		lines = append(lines, describeCells(change.Cells, change.Rows, whole, change.Via != history.ViaSQL)...)
		if len(change.Steps) > 0 {
			lines = append(lines, "  its other changes: "+strings.Join(change.Steps, ", "))
		}
	}
	return c.printData(lines)
}

// printLines prints the lines of a message, which may suggest commands.
func (c *cli) printLines(lines []string) error { return c.print(c.withSudo(printableLines(lines))) }

// printData prints lines that have values of the rows, and suggest no command.
func (c *cli) printData(lines []string) error { return c.print(printableLines(lines)) }

func printableLines(lines []string) string {
	var b strings.Builder
	for _, line := range lines {
		b.WriteString(printable(line) + "\n")
	}
	return b.String()
}

// Limits of what is printed of a change.
const (
	maxNames = 5  // rows named in a line
	maxLines = 10 // lines of a change
)

// describeCells returns what has changed, one line for each table and kind of change. rows is the number
// of changed rows; cells may have only the first of them. If whole is set, every row in cells is named.
// With asFlags, it uses the words of the commands.
func describeCells(cells []api.Cell, rows int, whole, asFlags bool) (lines []string) {
	if asFlags {
		rows -= countRows(cells)
		cells = inFlags(cells)
		rows += countRows(cells)
	}
	type group struct {
		what string
		keys []string
	}
	var groups []*group
	byWhat := map[string]*group{}
	named := 0
	for len(cells) > 0 {
		first := cells[0]
		n := slices.IndexFunc(cells, func(c api.Cell) bool { return c.Table != first.Table || c.Key != first.Key })
		if n < 0 {
			n = len(cells)
		}
		what, name := first.Table+" "+describeRow(cells[:n], asFlags), first.Key
		if asFlags && first.Table == sqlite.ClientRules.Name && isRuleID(name) {
			what, name = asClientCommand(cells[:n])
		}
		differences := routeDifferences(cells[:n])
		cells = cells[n:]
		if named++; differences != nil {
			lines = append(lines, differences...)
			continue
		}
		g := byWhat[what]
		if g == nil {
			g = &group{what: what}
			byWhat[what], groups = g, append(groups, g)
		}
		g.keys = append(g.keys, name)
	}
	for i, g := range groups {
		if i == maxLines && !whole {
			more := 0
			for _, g := range groups[i:] {
				more += len(g.keys)
			}
			rows -= named - more
			named = 0
			break
		}
		names := g.keys
		if !whole {
			names = human.CutList(names, maxNames, "")
		}
		lines = append(lines, "  "+g.what+": "+strings.Join(names, ", "))
	}
	if more := rows - named; more > 0 {
		lines = append(lines, "  and "+plural(more, "more row"))
	}
	return lines
}

// routeDifferences returns lines for the routes that have changed, or nil if the row has no valid routes.
func routeDifferences(cells []api.Cell) []string {
	last := cells[len(cells)-1]
	_, app, option := schema.CutOptionID(last.Key)
	parse := func(value any) httproute.List {
		text, _ := value.(string)
		list, _ := httproute.Parse(text) // an invalid value counts as none
		return list
	}
	if last.Table != sqlite.Options.Name || option != "restrict_routes" {
		return nil
	}
	return indent("  routes of "+app+": ", httproute.Differences(parse(last.Old), parse(last.New)))
}

// describeRow returns what has changed in one row.
func describeRow(cells []api.Cell, asFlags bool) string {
	first := cells[0]
	isKey := first.Column == sqlite.KeyColumn(first.Table)
	if isKey && first.Old == nil {
		var values []string
		for _, c := range cells[1:] {
			isAlwaysShown := first.Table == sqlite.Services.Name || slices.Contains(endpointFlags, c.Column)
			if c.New != nil && (len(values) < 5 || isAlwaysShown) {
				values = append(values, c.Column+" "+formatValue(c.New))
			}
		}
		return strings.TrimSuffix("added ("+strings.Join(values, ", ")+")", " ()")
	}
	if isKey && first.New == nil {
		return "deleted"
	}
	var values []string
	for _, c := range cells {
		if state, ok := backendStates[c.Column]; ok && asFlags {
			values = append(values, state.word(c.New))
			continue
		}
		if strings.HasPrefix(c.Column, "--") {
			c.Old, c.New = cmp.Or(c.Old, any("default")), cmp.Or(c.New, any("default"))
		}
		values = append(values, c.Column+" "+formatValue(c.Old)+" → "+formatValue(c.New))
	}
	return strings.Join(values, ", ")
}

// endpointFlags say where a backend is, so they are always shown for a new one.
var endpointFlags = []string{"--addr", "--files", "--tls-name", "--trust"}

// formatValue returns a value of a row in few characters. An empty text is a pair of quotes.
func formatValue(v any) string {
	if v == nil {
		return "NULL"
	}
	text, ok := v.(string)
	if !ok || text == "" {
		body, err := json.Marshal(v)
		if err != nil {
			return "?"
		}
		return string(body)
	}
	if short := clip(text, 40); short != text {
		return short + "…"
	}
	return text
}

// user returns the user that runs the command, as name@host. Under sudo that is the user that called sudo.
func (c *cli) user() string {
	name := c.env("SUDO_USER")
	if name == "" {
		name = strconv.Itoa(os.Getuid())
		if u, err := user.Current(); err == nil {
			name = u.Username
		}
	}
	host, err := os.Hostname()
	if err != nil {
		return name
	}
	return name + "@" + host
}
