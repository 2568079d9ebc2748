package main

import (
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// appCorrection is a command that has hosts in the place of apps.
type appCorrection struct {
	cmd   *cobra.Command
	typed typedCommand
	apps  map[string]string // the app of each host's site
}

func (c *cli) newAppCorrection(cmd *cobra.Command, apps map[string]string) *appCorrection {
	return &appCorrection{cmd, splitCommandLine(cmd, c.args), apps}
}

// listedApp matches an app in a list such as web=95,next=5. The query of a URL belongs to it.
var listedApp = regexp.MustCompile(`[^,=?]+(\?[^,]*)?`)

// corrected returns the command with the app of each site in the place of its host.
func (a *appCorrection) corrected() typedCommand {
	line := typedCommand{a.typed.name, slices.Clone(a.typed.words)}
	for i, w := range line.words {
		isAppFlag := slices.Contains(appFlags, strings.TrimPrefix(w.flag, "--"))
		isHostArgument := a.argumentIsHost() && i == line.firstArgument()
		if isAppFlag || isHostArgument {
			line.words[i].value = listedApp.ReplaceAllStringFunc(w.value, a.appFor)
		}
	}
	return line
}

func (a *appCorrection) appFor(name string) string {
	if app, isHost := a.apps[withoutURL(name)]; isHost {
		return app
	}
	return name
}

func (a *appCorrection) argumentIsHost() bool {
	return takesApp(a.cmd) && a.apps[withoutURL(a.cmd.Flags().Arg(0))] != ""
}

// dependsOnResult reports whether the command writes rows, which the advice must allow for.
func (a *appCorrection) dependsOnResult() bool {
	return slices.Contains([]string{"add", "set", "remove", "allow", "deny", "forget"}, a.cmd.Name())
}

// isMeantLiterally reports whether the command has removed a row with the host's name, or describes a further site.
// Its correction would remove or open the existing site, or replace its hosts.
func (a *appCorrection) isMeantLiterally(succeeded bool) bool {
	removes := a.cmd.Name() == "remove" || a.cmd.Name() == "forget"
	hasOwnHosts := a.cmd.Flags().Changed("host") || a.cmd.Flags().Changed("sni")
	hasRemovedRow := removes && succeeded
	addsFurtherSite := a.typed.name == "service add" && a.argumentIsHost() && hasOwnHosts
	return hasRemovedRow || addsFurtherSite
}

// remover returns the command that frees the name or address that the typed command has taken, or "" if there is none.
func (a *appCorrection) remover() string {
	if a.typed.name == "service add" && a.argumentIsHost() {
		return "service remove"
	}
	return map[string]string{"backend add": "backend remove", "token add": "token revoke", "alert add": "alert remove"}[a.typed.name]
}

// advice returns the lines with the corrected command. If the typed command has failed, they do not remove its row,
// because a row of that name may have been there before.
func (a *appCorrection) advice(shell *shellWriter, succeeded bool) []string {
	if a.isMeantLiterally(succeeded) {
		return nil
	}
	line, removal := a.corrected(), ""
	if serviceExists := succeeded || a.argumentIsHost(); line.name == "service add" && serviceExists {
		line.name = "service set"
	}
	if succeeded && a.remover() != "" {
		removal = shell.format(a.typed.sibling(a.remover())) + "; " // with &&, a second attempt would stop here
	}
	lines := []string{"if you meant the site: " + removal + shell.format(line)}
	return append(lines, shell.legend()...)
}

// printCorrection prints the advice that warnOfHostAsApp has prepared, if there is any.
func (c *cli) printCorrection(succeeded bool) {
	if c.correction == nil {
		return
	}
	for _, line := range c.correction.advice(&shellWriter{}, succeeded) {
		c.printStderr(line)
	}
	c.correction = nil
}
