package main

import (
	"context"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/spf13/cobra"
)

func newServiceAccept(t *target) *cobra.Command {
	return &cobra.Command{
		Use:   "accept APP",
		Short: "Accept what the visitors of a site get now as usual",
		Long: `Ends the warning about an intended change, such as a removed page or a new
password. All POPs learn a new baseline of the site's usual errors. The warning
stays while most requests get status 400 or 5xx.`,
		Example: `  edgeproxy service accept web`,
		Args:    checkArgs("an APP"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				accepted, err := pop.Accept(ctx, args[0])
				if err != nil {
					return err
				}
				for _, p := range accepted.Pending {
					t.cli.printWarnings([]string{"POP " + p.POP + " does not answer; repeat the command if it warns later"})
				}
				return t.cli.printText(accepted, args[0]+" accepted\n")
			})
		},
	}
}
