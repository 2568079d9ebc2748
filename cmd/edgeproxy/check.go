package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/setup"
	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/geo/mmdb"
	"github.com/edgeproxy/edgeproxy/node"
	"github.com/spf13/cobra"
)

func newCheck(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "check",
		GroupID: groupPOP,
		Short:   "Check the settings, the database and the GeoIP file",
		Long: `Reads the settings as serve would (flags, environment, YAML file), and the
routing database. Then it tests the start of serve in a temporary directory:
it reads certificates and keys, and opens the ports for a moment. It prints one
line for each problem:

  location: problem and remedy

Without flags, EDGEPROXY_CONFIG, EDGEPROXY_DB_PATH or ./routing.db, it checks
the installed POP, with the settings, database and user of its systemd unit.
A unit that keeps restarting is a problem.

If a POP is running, check also prints its repairs, warnings and advice. It finds
that POP as "edgeproxy status" does. The POP is not disturbed, and its ports
count as free. The database need not exist yet, unless --db names it.

The exit code is 2 if there is a problem. Warnings do not count.`,
		Example: `  edgeproxy check
  edgeproxy check --config /etc/edgeproxy/edgeproxy.yaml && systemctl reload edgeproxy`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return nil
			}
			return usagef("unexpected argument %q\nto check a mesh file: edgeproxy apply --dry-run %s\n"+
				"to check a POP's settings: edgeproxy check --config %[2]s", args[0], shellescape.Quote(args[0]))
		},
		RunE: func(cmd *cobra.Command, _ []string) error { return check(c, cmd) },
	}
	config.AddFlags(cmd.Flags())
	cmd.Flags().Bool("settings-only", false, "leave out the rows of the database")
	cmd.Flag("settings-only").Hidden = true // for tryNextStart
	return cmd
}

// adoptInstalled gives this process the variables and the directory of the installed POP, and returns that POP.
// It returns nil if cmd means another one.
func (c *cli) adoptInstalled(cmd *cobra.Command) (*setup.Installed, error) {
	pop, err := c.installedPOP(cmd)
	if pop == nil {
		return nil, err
	}
	for _, file := range pop.Files {
		c.printStderr("checking the installed POP: " + file)
	}
	c.environ = append(pop.Environ, c.environ...)
	err = os.Chdir(pop.Dir)
	if errors.Is(err, fs.ErrNotExist) || pop.AwaitsDirectory(filepath.Dir(pop.DB)) {
		// systemd creates the directory at the first start, so the trial must not need it.
		c.environ = append(c.environ, "EDGEPROXY_DB_PATH="+filepath.Join(os.TempDir(), rand.Text()))
		return pop, nil
	}
	return pop, err
}

// loadToCheck returns the settings that cmd means, or their problems. cfg is nil if they are invalid. installed may be nil.
func (c *cli) loadToCheck(cmd *cobra.Command, installed *setup.Installed) (cfg *config.Config, lines []string, err error) {
	readFile := config.ReadFile
	if installed != nil {
		readFile, lines = installed.ReadFile, installed.Problems
	}
	cfg, warnings, err := config.Load(cmd.Flags(), c.environ, readFile)
	for _, w := range warnings {
		c.printStderr("warning: " + w)
	}
	if problems, ok := errors.AsType[config.Problems](err); ok {
		for _, p := range problems {
			lines = append(lines, p.String())
		}
		return nil, lines, nil
	}
	if err == nil && installed != nil {
		lines = append(lines, installed.AccessProblems(cmd.Context(), cfg)...)
		installed.ResolvePaths(cfg)
	}
	return cfg, lines, err
}

// restartProblem returns the line about a unit that keeps restarting. installed is nil if check has read other settings.
func restartProblem(installed *setup.Installed) string {
	finding := "check finds no cause"
	if installed == nil {
		finding = "its settings were not checked"
	}
	return "edgeproxy.service: it keeps restarting, and " + finding + ": read its log with sudo journalctl -u edgeproxy -n 20"
}

func check(c *cli, cmd *cobra.Command) (err error) {
	forReload, _ := cmd.Flags().GetBool("settings-only")
	includesUnit := !forReload && !c.namesSettings(cmd) // before the unit's variables are adopted
	var installed *setup.Installed
	if !forReload { // a reload has the environment of its POP already
		if installed, err = c.adoptInstalled(cmd); err != nil {
			return err
		}
	}
	cfg, lines, err := c.loadToCheck(cmd, installed)
	if err != nil {
		return err
	}
	var running api.Status
	database := "rows not checked"
	if cfg != nil {
		running = c.runningPOP(cmd, cfg)
		if !forReload {
			var problems []string
			problems, database = checkFiles(cmd, cfg, running)
			lines = append(lines, problems...)
			for _, sentence := range adviceOn(cmd.Context(), cfg, running) {
				c.printStderr("advice: " + sentence)
			}
		}
		err := node.TryStart(cmd.Context(), cfg, addrsInUse(cfg, running))
		if err != nil && !strings.Contains(strings.Join(lines, "\n"), err.Error()) {
			lines = append(lines, startPrefix+err.Error())
		}
	}
	if len(lines) == 0 && includesUnit && setup.KeepsRestarting(cmd.Context()) {
		lines = []string{restartProblem(installed)}
	}
	for _, line := range lines {
		if _, err := fmt.Fprintln(c.stdout, printable(line)); err != nil {
			return err
		}
	}
	for _, what := range running.Repairs {
		if _, err := fmt.Fprintln(c.stdout, printable("already repaired: "+what)); err != nil {
			return err
		}
	}
	for _, w := range running.Warnings {
		if w.Command == "edgeproxy check" {
			continue // it is about the lines above
		}
		if _, err := fmt.Fprintln(c.stdout, c.withSudo(printable("warning: "+w.String()))); err != nil {
			return err
		}
	}
	if len(lines) > 0 {
		return errFindings
	}
	_, err = fmt.Fprintf(c.stdout, "ok: %s, %s, %s\n",
		cmp.Or(cfg.File, "settings"), database, cmp.Or(cfg.GeoIPPath, "embedded country database"))
	return err
}

// adviceOn returns the advice on the settings and the database, and then that of the running POP.
func adviceOn(ctx context.Context, cfg *config.Config, running api.Status) []string {
	sentences := node.CheckAdvice(ctx, cfg)
	for _, w := range running.Advice {
		if !slices.Contains(sentences, w.Text) {
			sentences = append(sentences, w.String())
		}
	}
	return sentences
}

// checkFiles returns the problems of the GeoIP file and the database, and the name of the database. That is the file
// of cfg, or else the database of the running POP.
func checkFiles(cmd *cobra.Command, cfg *config.Config, running api.Status) (lines []string, database string) {
	if usesDatabase(cmd, cfg) {
		for _, f := range node.Check(cmd.Context(), cfg) {
			lines = append(lines, f.Where+": "+f.Problem)
		}
		return lines, cfg.DBPath
	}
	table, _ := geo.NewTable(nil) // only overrides can be invalid
	if _, err := mmdb.New(mmdb.Config{Path: cfg.GeoIPPath}, table); err != nil {
		lines = append(lines, "country database: "+err.Error())
	}
	for _, p := range running.Problems {
		lines = append(lines, fmt.Sprintf("%s %q: %s: %s", p.Table, p.ID, p.Field, p.Message))
	}
	if running.Node != "" {
		return lines, "the database of " + running.Node
	}
	return lines, "no database yet"
}

// usesDatabase reports whether the database of cfg exists, has existed, or was named on the command line.
func usesDatabase(cmd *cobra.Command, cfg *config.Config) bool {
	_, dbErr := os.Stat(cfg.DBPath)
	_, nameErr := os.Stat(cfg.DBPath + ".node")
	return cmd.Flags().Changed("db") || !errors.Is(dbErr, fs.ErrNotExist) || nameErr == nil
}

// runningPOP returns the status of the POP that runs here, or an empty one if none answers within 2 seconds.
// If cfg has a database, only the POP on that one counts.
func (c *cli) runningPOP(cmd *cobra.Command, cfg *config.Config) api.Status {
	pop, err := (&target{cli: c, hasWarned: true}).find(cmd) // check reports the problems of the settings itself
	if err != nil {
		return api.Status{}
	}
	defer pop.Close()
	ctx, cancel := context.WithTimeout(cmd.Context(), 2*time.Second)
	defer cancel()
	st, err := pop.Status(ctx)
	if errors.Is(err, api.ErrToken) {
		c.printStderr("warning: cannot check the running POP: " + err.Error())
	}
	if err != nil || st.Node != pop.pop.Node && usesDatabase(cmd, cfg) {
		return api.Status{}
	}
	return st
}

// addrsInUse returns the listen addresses of the running POP. One that does not answer still has them, if its
// process exists.
func addrsInUse(cfg *config.Config, running api.Status) []string {
	if p, err := readPop(cfg.DBPath + ".pop"); err == nil && (running.Node != "" || syscall.Kill(p.PID, 0) != syscall.ESRCH) {
		return []string{p.Listen, p.API, p.DNS, p.Gossip, p.Sync}
	}
	for _, m := range running.Members {
		if m.Name == running.Node {
			return []string{running.Listen, running.API, running.DNS, m.Addr, ":" + m.Tags["sync"]}
		}
	}
	return nil
}
