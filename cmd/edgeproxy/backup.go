package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/disk"
	"github.com/edgeproxy/edgeproxy/node"
	"github.com/spf13/cobra"
)

func newBackup(c *cli) *cobra.Command {
	t := &target{cli: c}
	cmd := &cobra.Command{
		Use:     "backup FILE",
		GroupID: groupMesh,
		Short:   "Copy the routing database while it is in use",
		Long: `Writes a consistent copy of the routing database to a new file. The copy is a
normal SQLite database: sqlite3 can read it. "edgeproxy restore" restores it.
If FILE is -, the copy goes to the standard output.` + targetHelp,
		Example: `  edgeproxy backup routing-2026-11-23.db
  edgeproxy backup --db /var/lib/edgeproxy/routing.db copy.db`,
		Args:              checkArgs("a FILE"),
		ValidArgsFunction: completeFiles,
		RunE: func(cmd *cobra.Command, args []string) error {
			if args[0] == "-" {
				if isTerminal(c.stdout) {
					return usagef("a backup cannot be written to a terminal: add > FILE, and run docker exec or kubectl exec without -t")
				}
				return t.writeBackup(cmd, c.stdout)
			}
			if err := writeNewFile(args[0], func(to *os.File) error { return t.writeBackup(cmd, to) }); err != nil {
				return err
			}
			return c.printLines([]string{"backup written to " + args[0] + "; to restore it: edgeproxy restore " + shellescape.Quote(args[0])})
		},
	}
	t.addAPIFlags(cmd.Flags(), "db_path")
	cmd.Flags().Lookup("db").Usage = "copy this database file, whether edgeproxy runs or not"
	return cmd
}

// writeBackup copies the database that --db names, or else that of the running POP.
func (t *target) writeBackup(cmd *cobra.Command, to io.Writer) error {
	if cmd.Flags().Changed("db") && t.api == "" {
		cfg, err := t.config(cmd)
		if err != nil {
			return err
		}
		return node.Backup(cmd.Context(), cfg.DBPath, to)
	}
	return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error { return pop.Backup(ctx, to) })
}

// writeNewFile writes a new file atomically. It returns an error if the file exists.
func writeNewFile(path string, write func(*os.File) error) error {
	if _, err := os.Lstat(path); err == nil {
		return fmt.Errorf("%s exists already: remove it, or name another file", path)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if _, err := os.Stat(filepath.Dir(path)); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot write %s: there is no directory %s", path, filepath.Dir(path))
	}
	return disk.ReplaceFile(path, write)
}
