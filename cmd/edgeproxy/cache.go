package main

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/spf13/cobra"
)

func newCache(c *cli) *cobra.Command {
	t := &target{cli: c}
	cmd := makeGroup(&cobra.Command{
		Use:        "cache",
		GroupID:    groupAsk,
		SuggestFor: []string{"purge", "flush", "invalidate"},
		Short:      "Purge (invalidate) cached responses",
		Long: `With "edgeproxy service set APP --cache", each POP caches the responses that the
app marks for shared caches. The header Cache-Status of a response says whether
it came from the cache, or why it was not cached.` + runningHelp,
		Example: `  edgeproxy cache purge web --wait 5s`,
	})
	t.addRunningFlags(cmd.PersistentFlags())
	cmd.AddCommand(t.purgeCache())
	return cmd
}

var purgeFlags = map[string]string{"app": "APP", "prefixes": "--prefix", "tags": "--tag"}

func (t *target) purgeCache() *cobra.Command {
	var p api.Purge
	var wait time.Duration
	cmd := &cobra.Command{
		Use:        "purge APP",
		SuggestFor: []string{"clear", "flush", "invalidate"},
		Short:      "Drop cached responses at all POPs",
		Long: `Invalidates an app's cached responses at all POPs: those with one of the given
prefixes or tags, or else all. The app sets tags in the header Cache-Tag or
Surrogate-Key. A POP that is cut off purges when it is back. One that is
stopped counts as purged. Each POP repeats the purge after 10 s, in case the app
reads a replica that lags. Browsers keep their own copies for max-age.`,
		Example: `  edgeproxy cache purge web --wait 5s
  edgeproxy cache purge web --prefix /blog --tag post-7`,
		Args: checkArgs("an APP"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkWait(cmd, wait, api.MaxPurgeWait); err != nil {
				return err
			}
			p.App, p.Wait = args[0], wait.Milliseconds()
			pop, err := t.find(cmd) // callPOP would ask for the status, which the role purge may not read
			if err != nil {
				return err
			}
			defer pop.Close()
			t.cli.warnOfHostAsApp(cmd, pop.Client)
			result, err := pop.Purge(cmd.Context(), p)
			if fe, ok := errors.AsType[*mesh.FieldError](err); ok && purgeFlags[fe.Field] != "" {
				return usagef("%s: %s", purgeFlags[fe.Field], fe.Message)
			} else if err != nil {
				return err
			}
			return t.printPurged(result, wait)
		},
	}
	cmd.Flags().StringArrayVar(&p.Prefixes, "prefix", nil, "purge the URLs that begin with this `path`; can be repeated")
	cmd.Flags().StringArrayVar(&p.Tags, "tag", nil, "purge the responses with this `tag`; can be repeated")
	cmd.Flags().DurationVar(&wait, "wait", 0, "wait until all POPs have purged; fail with exit code 1 if that takes longer than this `duration`, such as 5s")
	return cmd
}

// printPurged prints the result of a purge. It returns an error if the command has waited for a POP in vain.
func (t *target) printPurged(result api.Purged, wait time.Duration) (err error) {
	for _, warning := range result.Warnings {
		t.cli.printStderr("warning: " + warning)
	}
	if len(result.Stopped) > 0 {
		t.cli.printStderr("note: stopped POPs start with an empty cache: " + human.List(result.Stopped, 10))
	}
	if wait == 0 && len(result.Pending) > 0 {
		return t.cli.printText(result, "purged at this POP; the others follow, and --wait confirms it\n")
	}
	err = t.cli.printText(result, fmt.Sprintf("purged at %d of %s\n", result.POPs-len(result.Pending)-len(result.Stopped), plural(result.POPs, "POP")))
	if wait > 0 && len(result.Pending) > 0 {
		return fmt.Errorf("no confirmation of the purge after %s from %s: a POP that runs but is cut off from this one serves old responses, and purges when it is back; see \"edgeproxy pop list\"",
			wait, strings.Join(result.Pending, ", "))
	}
	return err
}
