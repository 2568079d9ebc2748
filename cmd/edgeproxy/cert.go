package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/spf13/cobra"
)

const (
	orderPoll    = 200 * time.Millisecond // time between two polls of an order
	orderTimeout = 10 * time.Minute       // the POPs also give up an order after this time
)

func newCert(c *cli) *cobra.Command {
	t := &target{cli: c}
	cmd := makeGroup(&cobra.Command{
		Use:        "cert",
		GroupID:    groupAsk,
		SuggestFor: []string{"certs", "certificate", "certificates", "acme", "tls"},
		Short:      "List, renew and revoke certificates",
		Long: `Shows the certificates of services that terminate TLS. For services with
--cert acme, the POPs order and renew certificates automatically.` + runningHelp,
		Example: `  edgeproxy cert list
  edgeproxy cert renew www.example.com`,
	})
	t.addRunningFlags(cmd.PersistentFlags())
	cmd.AddCommand(t.listCerts(), t.renewCerts(), t.revokeCerts())
	return cmd
}

func (t *target) listCerts() *cobra.Command {
	return &cobra.Command{
		Use:   "list [NAME]",
		Short: "List the certificates",
		Long: `Lists the ACME certificates of the mesh and the certificate files of this POP,
with the certificate authority, expiry date, next order and last error.
Of more than three names it shows the first and a count; --json has all.

Custom domains (--on-demand-tls) are counted, and listed only if they fail.
NAME shows one host name, custom domain or app. If a custom domain has no
certificate, the command tells why, and may ask the app whether it allows it.`,
		Example: `  edgeproxy cert list
  edgeproxy cert list shop.example.org`,
		Args: optionalName,
		RunE: func(cmd *cobra.Command, args []string) error {
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				all, err := certificatesOf(ctx, pop, api.CertificateQuery{Name: strings.Join(args, ""), Ask: true})
				if err != nil {
					return err
				}
				if len(all) == 0 && !t.cli.json {
					t.cli.printStderr(`there are no certificates: run "edgeproxy service set APP --cert acme", or set cert_dir`)
				}
				return t.printCerts(all)
			})
		},
	}
}

func optionalName(cmd *cobra.Command, args []string) error {
	return checkArgs()(cmd, args[min(1, len(args)):])
}

// certificatesOf returns the certificates of a query, or all if it has no name.
func certificatesOf(ctx context.Context, pop *api.Client, q api.CertificateQuery) ([]api.CertificateState, error) {
	if q.Name == "" {
		return pop.Certificates(ctx)
	}
	return pop.CertificatesFor(ctx, q)
}

func (t *target) printCerts(all []api.CertificateState) error {
	var rows [][]cell
	var counts []string
	for _, x := range all {
		if n := x.Domains; n != nil {
			counts = append(counts, fmt.Sprintf("custom domains of %s: %d, of which %d wait and %d fail", strings.Join(x.Apps, ", "), n.Total, n.Waiting, n.Failing))
			continue
		}
		var end, next cell
		if !x.NotAfter.IsZero() {
			end.text = x.NotAfter.UTC().Format(time.DateOnly)
		}
		if x.Revoked {
			end = cell{"revoked", red}
		}
		problem := x.Problem
		if problem != "" && len(x.Missing) > 0 && !x.Domain {
			problem = "does not cover " + shortNames(x.Missing, ", ") + ": " + problem
		}
		switch {
		case x.File != "" && problem != "":
			next.text, problem = "file", x.File+": "+problem
		case x.File != "":
			next.text = "file"
		case x.Step != "" && x.Domain:
			next, problem = cell{"now", yellow}, cmp.Or(problem, x.Step)
		case x.Step != "":
			next = cell{"now", yellow}
		case !x.NextOrder.IsZero():
			next.text = human.Time(x.NextOrder)
		}
		rows = append(rows, []cell{{text: shortNames(x.Names, ",")}, {text: x.Issuer}, end, next, {problem, red}})
	}
	return t.cli.printResult(all, func() error {
		if err := t.cli.printUncut(certColumns, rows, t.cli.terminalWidth()); err != nil {
			return err
		}
		return t.cli.printData(counts)
	})
}

var certColumns = []column{{name: "names"}, {name: "authority"}, {name: "ends"}, {name: "next order"}, {name: "error"}}

// shortNames joins up to three host names. Of more it returns the first and the number of the others, as in "example.com,+99".
func shortNames(names []string, separator string) string {
	if len(names) > 3 {
		return fmt.Sprintf("%s%s+%d", names[0], separator, len(names)-1)
	}
	return strings.Join(names, separator)
}

func (t *target) renewCerts() *cobra.Command {
	return &cobra.Command{
		Use:   "renew [NAME]",
		Short: "Order a certificate now",
		Long: `Orders the certificate of a host name or an app now. Without NAME it renews all
ACME certificates of services. A custom domain is renewed only by its name. The
command shows the steps, and fails if a name gets no certificate. Clients get
the old certificate until the new certificate is ready.

If the last order has failed, it is tried again. Let's Encrypt gives five
certificates a week for the same names.`,
		Example: `  edgeproxy cert renew www.example.com
  edgeproxy cert renew`,
		Args: optionalName,
		RunE: func(cmd *cobra.Command, args []string) error {
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				all, err := pop.RenewCertificates(ctx, api.Renewal{Name: strings.Join(args, "")})
				if err != nil {
					return err
				}
				if err := t.followOrders(ctx, pop, all); err != nil {
					return err
				}
				return t.printOrders(all)
			})
		},
	}
}

// followOrders prints the steps of orders until all have ended. It updates orders.
func (t *target) followOrders(ctx context.Context, pop *api.Client, orders []api.CertificateState) error {
	printed := make([]string, len(orders))
	for deadline := time.Now().Add(orderTimeout); time.Now().Before(deadline); {
		for i, x := range orders {
			if x.Step != "" && x.Step != printed[i] {
				printed[i] = x.Step
				t.cli.printStderr(x.Names[0] + ": " + x.Step)
			}
		}
		if !slices.ContainsFunc(orders, func(x api.CertificateState) bool { return x.Step != "" }) {
			return nil
		}
		if !loops.Sleep(ctx, orderPoll) {
			return errors.New(`interrupted, but the certificate order continues: "edgeproxy cert list" shows its result`)
		}
		var q api.CertificateQuery
		if orders[0].Domain {
			q.Name = orders[0].Names[0]
		}
		all, err := certificatesOf(ctx, pop, q)
		if err != nil {
			return err
		}
		for i, x := range orders {
			at := slices.IndexFunc(all, func(y api.CertificateState) bool { return y.File == "" && slices.Equal(y.Names, x.Names) })
			if at < 0 {
				return fmt.Errorf("cannot renew the certificate: no service has the host names %s any more", strings.Join(x.Names, ","))
			}
			orders[i] = all[at]
		}
	}
	return fmt.Errorf(`the certificate order has no result after %s: check "edgeproxy status" and the logs of the POPs`, orderTimeout)
}

// printOrders prints the results of orders, and returns an error if one has failed.
func (t *target) printOrders(orders []api.CertificateState) error {
	var errs []error
	var text string
	for _, x := range orders {
		names := slices.DeleteFunc(slices.Clone(x.Names), func(name string) bool { return slices.Contains(x.Missing, name) })
		if len(names) > 0 && (x.Problem == "" || len(x.Missing) > 0) {
			text += printable(fmt.Sprintf("%s: certificate from %s, valid until %s", strings.Join(names, ","), x.Issuer, human.Time(x.NotAfter))) + "\n"
		}
		if x.Problem != "" && x.Domain {
			errs = append(errs, fmt.Errorf("the certificate order for %s has failed: %s", x.Names[0], printable(x.Problem)))
		} else if x.Problem != "" {
			errs = append(errs, fmt.Errorf("the certificate order for %s has failed: %s; the POPs try again at %s", x.Apps[0], printable(x.Problem), human.Time(x.NextOrder)))
		}
	}
	return cmp.Or(t.cli.printText(orders, text), errors.Join(errs...))
}

func (t *target) revokeCerts() *cobra.Command {
	var r api.Revocation
	var yes bool
	cmd := &cobra.Command{
		Use:   "revoke NAME",
		Short: "Revoke ACME certificates",
		Long: `Asks the certificate authority to revoke the ACME certificates of a host name or
an app: the certificate in use and the earlier certificates. This cannot be
undone. If a service still needs a certificate, the POPs then order a new
certificate with a new private key.

To avoid errors for clients, first run "edgeproxy cert renew", and then revoke
with --previous.`,
		Example: `  edgeproxy cert revoke www.example.com --yes
  edgeproxy cert revoke www.example.com --previous --compromised --yes`,
		Args: checkArgs("a NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			r.Name = args[0]
			if !yes {
				return usagef("a revocation cannot be undone: add --yes to revoke the certificates of %s", shellescape.Quote(r.Name))
			}
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				revoked, err := pop.RevokeCertificates(ctx, r)
				if err != nil {
					return err
				}
				var text string
				for _, x := range revoked {
					text += printable(fmt.Sprintf("%s: revoked the certificate with serial number %s", strings.Join(x.Names, ","), x.Serial)) + "\n"
				}
				if !r.Previous {
					text += "If a revoked certificate is in use, the POPs replace it. Check with \"edgeproxy cert list\".\n"
				}
				return t.cli.printText(revoked, text)
			})
		},
	}
	cmd.Flags().BoolVar(&r.Previous, "previous", false, "revoke only earlier certificates, not the certificate in use")
	cmd.Flags().BoolVar(&r.Compromised, "compromised", false, "tell the certificate authority that the private key was stolen")
	cmd.Flags().BoolVar(&yes, "yes", false, "confirm the revocation")
	return cmd
}
