package main

import (
	"context"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/miekg/dns"
	"github.com/spf13/cobra"
)

func newDNSRecord(c *cli) *cobra.Command {
	t := &target{cli: c}
	add := t.recordCommand(&cobra.Command{
		Use: "add NAME TYPE VALUE", Short: "Add a DNS record", Args: checkArgs("a NAME", "a TYPE", "a VALUE..."),
		Long: `Adds a record to the public zones. NAME is @ for the zone itself, a name such as
www, or a wildcard such as '*.shop'. TYPE is A, AAAA, CAA, CNAME, MX, SRV, TXT
or ALIAS. An ALIAS points to the nearest POPs that serve an app. In VALUE, a
host name with a dot is absolute. A name without a dot is relative to the zone.`,
		Example: `  edgeproxy dns record add @ ALIAS web
  edgeproxy dns record add @ MX 10 mail.example.net
  edgeproxy dns record add @ TXT 'v=spf1 mx -all'`,
	}, func(pop *api.Client, ctx context.Context, r api.DNSRecord) ([]api.DNSRecord, error) {
		r, err := pop.AddDNSRecord(ctx, r)
		return []api.DNSRecord{r}, err
	})
	list := t.recordCommand(&cobra.Command{
		Use: "list", Short: "List the DNS records", Args: checkArgs(), Example: `  edgeproxy dns record list`,
		Long: `Lists the records of the public zones. The names of apps need no record.`,
	}, func(pop *api.Client, ctx context.Context, _ api.DNSRecord) ([]api.DNSRecord, error) {
		return pop.DNSRecords(ctx)
	})
	remove := t.recordCommand(&cobra.Command{
		Use: "remove NAME TYPE [VALUE]", Short: "Remove records", Args: checkArgs("a NAME", "a TYPE..."), Example: `  edgeproxy dns record remove @ MX 10 mail.example.net`,
		Long: `Removes a record and prints it. Without VALUE it removes all records of that
name and type.`,
	}, (*api.Client).RemoveDNSRecords)
	cmd := makeGroup(&cobra.Command{
		Use: "record", SuggestFor: []string{"records"}, Short: "Manage the DNS records of the public zones", Example: add.Example,
		Long: `Manages the records of the public zones. A public zone can be a whole domain.` + runningHelp,
	})
	t.addRunningFlags(cmd.PersistentFlags())
	cmd.AddCommand(add, list, remove)
	return cmd
}

// recordCommand makes cmd pass the record in its arguments to do, and print the result.
func (t *target) recordCommand(cmd *cobra.Command, do func(*api.Client, context.Context, api.DNSRecord) ([]api.DNSRecord, error)) *cobra.Command {
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
			all, err := do(pop, ctx, recordOf(args))
			if err != nil {
				return err
			}
			return t.cli.printResult(all, func() error {
				var rows [][]cell
				for _, r := range all {
					t.cli.printWarnings(r.Warnings)
					rows = append(rows, []cell{{text: r.Name}, {text: r.Type}, {text: r.Value}})
				}
				return t.cli.printTable([]column{{name: "name"}, {name: "type"}, {name: "value"}}, rows)
			})
		})
	}
	return cmd
}

// recordOf returns the record in the arguments. A TXT value in quotes, as a zone file has it, loses them.
func recordOf(args []string) api.DNSRecord {
	if len(args) < 2 {
		return api.DNSRecord{}
	}
	r := api.DNSRecord{Name: args[0], Type: args[1], Value: strings.Join(args[2:], " ")}
	if strings.HasPrefix(r.Value, `"`) && !strings.ContainsAny(r.Value, "\\\n") {
		rr, _ := dns.NewRR(". " + r.Type + " " + r.Value) // nil if it is invalid
		if txt, ok := rr.(*dns.TXT); ok {
			r.Value = strings.Join(txt.Txt, "")
		}
	}
	return r
}
