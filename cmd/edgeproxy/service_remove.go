package main

import (
	"context"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/spf13/cobra"
)

func newServiceRemove(t *target) *cobra.Command {
	cmd := &cobra.Command{
		Use:        "remove APP",
		SuggestFor: []string{"rm", "delete", "del"},
		Short:      "Remove the service of an app",
		Long: `Removes a service with its options and routes. The POPs close its listeners.
Open connections stay open.

The backends stay, unless you give --with-backends. If the default listener
serves the app, it goes on doing so; "service set APP --private" ends that.`,
		Example: `  edgeproxy service remove myapp --with-backends`,
		Args:    checkArgs("an APP"),
	}
	withBackends := cmd.Flags().Bool("with-backends", false, "also remove the app's backends, in the same change")
	force := cmd.Flags().Bool("force", false, forceGuardHelp)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return t.callPOPOrFile(cmd, false, func(ctx context.Context, pop api.POP) error {
			if *withBackends {
				return t.removeApp(ctx, pop, args[0])
			}
			return t.removeService(ctx, pop, args[0], *force)
		})
	}
	return cmd
}

func (t *target) removeService(ctx context.Context, pop api.POP, app string, force bool) error {
	printEffects := t.watchEffects(pop)
	if err := pop.DeleteService(ctx, app, force); err != nil {
		return withServiceArgName(err)
	}
	printEffects()
	return t.printDone(app, "removed")
}

func (t *target) removeApp(ctx context.Context, pop api.POP, app string) error {
	printEffects := t.watchEffects(pop)
	deleted, err := pop.DeleteApp(ctx, app)
	if err != nil {
		return withServiceArgName(err)
	}
	printEffects()
	for _, other := range deleted.Unserved {
		t.cli.printEffect("note: app " + other + " stays, and no listener serves it; to remove it: edgeproxy service remove " +
			shellescape.Quote(other) + " --with-backends")
	}
	if len(deleted.Backends) == 0 {
		return t.printDone(app, "removed; it had no backends")
	}
	return t.printDone(app, "removed with its backends: "+human.List(deleted.Backends, 10))
}
