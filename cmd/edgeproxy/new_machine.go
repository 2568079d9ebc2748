package main

import (
	"errors"
	"io/fs"
	"os"
	"slices"

	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/setup"
	"github.com/spf13/cobra"
)

// isNewMachine reports whether the command means the POP of the packages, and that is not configured.
func (c *cli) isNewMachine(cmd *cobra.Command) bool {
	namesPOP := cmd.Flags().Changed("db") || cmd.Flags().Changed("config") ||
		c.env("EDGEPROXY_DB_PATH") != "" || c.env("EDGEPROXY_CONFIG") != ""
	m, err := (&setupCommand{file: setup.DefaultFile}).configured()
	return !namesPOP && m == nil && err == nil
}

// hasUnusedPackage reports whether the configuration file of the packages exists, but their POP has never run.
// A POP without a mesh needs no init, so only its database tells.
func hasUnusedPackage() bool {
	mayExist := func(path string) bool {
		_, err := os.Stat(path)
		return !errors.Is(err, fs.ErrNotExist)
	}
	return mayExist(setup.DefaultFile) && !slices.ContainsFunc(setup.ServiceDatabases(), mayExist)
}

// notSetUpError names the commands that set up a machine. Without a terminal they cannot ask for the region.
func notSetUpError(cmd *cobra.Command) error {
	region := ""
	if !isTerminal(cmd.InOrStdin()) {
		region = " --region eu"
	}
	text := "this machine is not set up; first run one of these commands:" +
		"\n  sudo edgeproxy init" + region + "          # begins a new secured mesh" +
		"\n  sudo edgeproxy join TOKEN" + region + "    # joins a mesh that you have"
	if region != "" {
		text += "\ngive this machine's region: us, eu, ap, sa or a code of your own"
	}
	return errors.New(text)
}
