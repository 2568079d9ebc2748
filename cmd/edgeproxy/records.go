package main

import (
	"context"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/spf13/cobra"
)

func newRecords(c *cli) *cobra.Command {
	t := &target{cli: c}
	cmd := makeGroup(&cobra.Command{
		Use:        "records",
		GroupID:    groupMesh,
		SuggestFor: []string{"quarantine"},
		Short:      "Manage the records (rows with timestamps) that POPs replicate",
		Long: `POPs replicate the rows of the routing database as records. A record is a row
with the timestamps of its writes. "edgeproxy status" counts the records.` + runningHelp,
		Example: `  edgeproxy records quarantine list`,
	})
	quarantine := makeGroup(&cobra.Command{
		Use:   "quarantine",
		Short: "Manage row changes that a wrong clock dated in the future",
		Long: `A record with a timestamp in the future waits in quarantine until that time. Its
row can still be changed meanwhile. The cause is a wrong clock on the POP that
wrote the record: "edgeproxy status" on that POP shows the offset.`,
		Example: `  edgeproxy records quarantine list
  edgeproxy records quarantine drop backends/sa-node-1`,
	})
	t.addRunningFlags(cmd.PersistentFlags())
	cmd.AddCommand(quarantine)
	quarantine.AddCommand(t.listQuarantine(),
		t.quarantineCommand("release ROW", "Apply a quarantined record (a row dated in the future) now", "released",
			`Applies a quarantined record now, without waiting for its timestamp. Later
writes to the row get later timestamps than this record.`, (*api.Client).Release),
		t.quarantineCommand("drop ROW", "Delete a quarantined record (a row dated in the future)", "dropped",
			`Deletes a quarantined record on this POP. Other POPs may still have it.`, (*api.Client).Drop))
	return cmd
}

func (t *target) listQuarantine() *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List the quarantined records (rows dated in the future)",
		Long:  `Lists the quarantined records, each with the POP that sent it.`,
		Example: `  edgeproxy records quarantine list
  edgeproxy records quarantine list --json`,
		Args: checkArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				all, err := pop.Quarantine(ctx)
				if err != nil {
					return err
				}
				var rows [][]cell
				for _, q := range all {
					rows = append(rows, []cell{{text: q.Row}, {text: human.Time(q.Time)}, {text: q.From}, {text: q.Reason}})
				}
				return t.cli.printRows(all, []column{{name: "row"}, {name: "time"}, {name: "from"}, {name: "reason"}}, rows)
			})
		},
	}
}

// quarantineCommand returns a command that calls do with the name of one row.
func (t *target) quarantineCommand(use, short, done, long string, do func(*api.Client, context.Context, string) error) *cobra.Command {
	return &cobra.Command{
		Use: use, Short: short, Long: long,
		Example: "  edgeproxy records quarantine " + use[:len(use)-len("ROW")] + "backends/sa-node-1",
		Args:    checkArgs("a ROW"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				if err := do(pop, ctx, args[0]); err != nil {
					return err
				}
				return t.printDone(args[0], done)
			})
		},
	}
}
