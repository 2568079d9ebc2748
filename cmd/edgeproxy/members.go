package main

import (
	"context"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/shellword"
	"github.com/spf13/cobra"
)

func newMembers(c *cli) *cobra.Command {
	t := &target{cli: c}
	cmd := &cobra.Command{
		Use:        "members",
		GroupID:    groupMesh,
		SuggestFor: []string{"peers"},
		Short:      "List the POPs of the mesh",
		Long: `Lists the members of the mesh as one POP sees them.

  status  alive    answers
          leaving  said that it will go
          left     has gone after it said so
          failed   does not answer; back as soon as it does
  rtt     round trip from the POP asked, by network coordinates` + runningHelp,
		Example: `  edgeproxy members
  edgeproxy members --json --api 10.50.0.1:8180
  edgeproxy members forget us-0badcafe`,
		Args:              checkNoCommand,
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				all, err := pop.Members(ctx)
				if err != nil {
					return err
				}
				if t.json {
					return c.printJSON(all)
				}
				return c.printMembers(all)
			})
		},
	}
	t.addRunningFlags(cmd.PersistentFlags())
	cmd.AddCommand(t.forget())
	return cmd
}

func (t *target) forget() *cobra.Command {
	return &cobra.Command{
		Use:   "forget NAME...",
		Short: "Forget POPs that will not come back",
		Long: `Removes POPs that have failed or left from the mesh. The other POPs stop waiting
for them, and other machines can take their names. If one name is unknown or its
POP is alive, none is forgotten: stop that POP, or use "edgeproxy leave" on it.

A forgotten POP still has the cluster key. For a machine that was stolen or broken
into, use "edgeproxy pop expel".`,
		Example:           `  edgeproxy members forget us-0badcafe`,
		Args:              checkArgs("a NAME..."),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				if err := pop.ForgetAll(ctx, args); err != nil {
					return err
				}
				t.cli.warnOfBackends(ctx, pop, args...)
				if t.json {
					return t.cli.printJSON(args)
				}
				return t.cli.print(printable(strings.Join(args, ", ")) + " forgotten\n")
			})
		},
	}
}

// warnOfBackends names the backends that only these POPs reach.
func (c *cli) warnOfBackends(ctx context.Context, pop *api.Client, gone ...string) {
	list, _ := pop.Backends(ctx) // status warns of them, too
	var ids []string
	for _, b := range list.Backends {
		if b.POP != "" && slices.Contains(gone, b.POP) {
			ids = append(ids, shellword.Quote(b.ID))
		}
	}
	if ids != nil {
		c.printStderr("warning: no other POP reaches these backends; remove them at a POP that stays: edgeproxy backend remove " + strings.Join(ids, " "))
	}
}

var statusColours = map[string]colour{"alive": green, "leaving": yellow, "left": yellow, "failed": red}

// printMembers prints a table for people.
func (c *cli) printMembers(all []api.Member) error {
	columns := []column{{name: "name"}, {name: "region"}, {name: "addr"}, {name: "status"}, {"rtt", true}, {name: "version"}}
	rows := make([][]cell, len(all))
	for i, m := range all {
		rows[i] = []cell{{text: m.Name}, {text: m.Region}, {text: m.Addr}, {text: m.Status, paint: statusColours[m.Status]}, {text: formatMilliseconds(m.RTT)}, {text: m.Tags["version"]}}
	}
	return c.printTable(columns, rows)
}

func newLeave(c *cli) *cobra.Command {
	t := &target{cli: c}
	cmd := &cobra.Command{
		Use:     "leave",
		GroupID: groupMesh,
		Short:   "Take a POP out of the mesh",
		Long: `Tells the other POPs that this one goes for good, then drains and ends it: open
connections may finish for --drain-secs. Nobody waits for it any more. SIGTERM
is for a restart: the others then expect the POP back.` + runningHelp,
		Example: `  edgeproxy leave
  edgeproxy leave --api 10.50.0.1:8180 --token @token`,
		Args:              checkArgs(),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				if st, err := pop.Status(ctx); err == nil { // now, because it may not answer afterwards
					c.warnOfBackends(ctx, pop, st.Node)
				}
				if err := pop.Leave(ctx); err != nil {
					return err
				}
				return c.print("leaving: it ends when its connections have\n")
			})
		},
	}
	t.addAPIFlags(cmd.Flags(), "db_path")
	return cmd
}
