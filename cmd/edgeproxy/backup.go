package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/history"
	"github.com/edgeproxy/edgeproxy/internal/system/atomicfile"
	"github.com/edgeproxy/edgeproxy/internal/text/shellword"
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
normal SQLite database: sqlite3 can read it. "edgeproxy restore" restores it.` + targetHelp,
		Example: `  edgeproxy backup routing-2026-11-23.db
  edgeproxy backup --db /var/lib/edgeproxy/routing.db copy.db`,
		Args:              checkArgs("a FILE"),
		ValidArgsFunction: completeFiles,
		RunE: func(cmd *cobra.Command, args []string) error {
			err := writeNewFile(args[0], func(to *os.File) error {
				if cmd.Flags().Changed("db") && t.api == "" {
					cfg, err := t.config(cmd)
					if err != nil {
						return err
					}
					return node.Backup(cmd.Context(), cfg.DBPath, to)
				}
				return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error { return pop.Backup(ctx, to) })
			})
			if err != nil {
				return err
			}
			return c.printLines([]string{"backup written to " + args[0] + "; to restore it: edgeproxy restore " + shellword.Quote(args[0])})
		},
	}
	t.addAPIFlags(cmd.Flags(), "db_path")
	cmd.Flags().Lookup("db").Usage = "copy this database file, whether edgeproxy runs or not"
	return cmd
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
	return atomicfile.Replace(path, write)
}

func newRestore(c *cli) *cobra.Command {
	asWritten := false
	cmd := &cobra.Command{
		Use:     "restore FILE",
		GroupID: groupMesh,
		Short:   "Replace the routing database with a backup",
		Long: `Replaces the routing database with a copy of FILE, whether edgeproxy runs or
not. A running POP uses the restored data at once. FILE is not changed.

In a mesh, the POP then receives from the other POPs all changes made since the
backup, so these changes are not undone. To undo them on every POP, give
--as-written: the rows of FILE then count as new changes. In both cases, rows
of the mesh that are not in FILE are not deleted.`,
		Example: `  edgeproxy restore routing-2026-11-23.db
  edgeproxy restore --as-written --db /var/lib/edgeproxy/routing.db copy.db`,
		Args:              checkArgs("a FILE"),
		ValidArgsFunction: completeFiles,
		RunE: func(cmd *cobra.Command, args []string) error {
			cfg, _, err := config.Load(cmd.Flags(), c.selectEnviron("EDGEPROXY_CONFIG", "EDGEPROXY_DB_PATH"), config.ReadFile)
			if err != nil {
				return err
			}
			if _, missing := os.Stat(cfg.DBPath); errors.Is(missing, fs.ErrNotExist) && !cfg.Explicit("db_path") {
				if pop := (&target{cli: c}).dialDefault(cmd.Context(), cfg); pop != nil { // the service of this machine
					st, err := pop.Status(cmd.Context())
					pop.Close()
					if err != nil {
						return err
					}
					cfg.DBPath = st.DB
				}
			}
			ctx := history.WithAuthor(cmd.Context(), history.Author{Name: c.user(), Via: history.ViaRestore})
			rows, err := node.Restore(ctx, cfg.DBPath, args[0], asWritten)
			if err != nil {
				return err
			}
			if !asWritten {
				c.printStderr("in a mesh, the other POPs keep the changes that were made after the backup; to undo those changes on all POPs, run: edgeproxy restore --as-written " + shellword.Quote(printable(args[0])))
			}
			return c.print(fmt.Sprintf("%s restored from %s, %d backends\n", printable(cfg.DBPath), printable(args[0]), rows))
		},
	}
	config.AddFlags(cmd.Flags(), "db_path", "config")
	cmd.Flags().BoolVar(&asWritten, "as-written", false, "make the rows of the backup overwrite, on every POP, the changes made to them since the backup")
	return cmd
}
