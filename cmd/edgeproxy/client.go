package main

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

func newClient(c *cli) *cobra.Command {
	t := &target{cli: c}
	cmd := makeGroup(&cobra.Command{
		Use:        "client",
		GroupID:    groupAsk,
		SuggestFor: []string{"clients", "connections", "sessions", "block", "ban"},
		Short:      "List or end connections, and deny or allow clients",
		Long: `Lists and ends open connections, and denies or allows clients on all POPs at
once.` + runningHelp,
		Example: `  edgeproxy client list --by client --all-pops
  edgeproxy client deny 203.0.113.0/24 --for 1h
  edgeproxy client end --client 203.0.113.0/24 --all-pops`,
	})
	t.addRunningFlags(cmd.PersistentFlags())
	cmd.AddCommand(t.listClients(), t.endClients(), t.unbanClient(), t.ruleCommand("deny"), t.ruleCommand("allow"), t.listRules(), t.removeRule())
	return cmd
}

// addConnectionFlags adds the flags that select connections.
func addConnectionFlags(fs *pflag.FlagSet, q *api.ConnectionQuery) {
	fs.StringVar(&q.Client, "client", "", "only connections from this `address` or network, such as 203.0.113.0/24")
	fs.StringVar(&q.App, "app", "", "only connections of this app, a `name`")
	fs.StringVar(&q.Backend, "backend", "", "only connections to this backend, an `id`")
	fs.BoolVar(&q.AllPOPs, "all-pops", false, "on all POPs, not only on the POP that receives the command")
}

func (t *target) listClients() *cobra.Command {
	var q api.ConnectionQuery
	by, limited := "", false
	cmd := &cobra.Command{
		Use:        "list",
		SuggestFor: []string{"ls", "show"},
		Short:      "List the open connections, or the clients at a rate limit",
		Long: `Lists the open connections, newest first. --by client shows the number of
connections per client address (for IPv6, per /64), highest first. With
--all-pops, each other POP sends up to 1000 lines.

--limited lists the clients that the rate limits of routes refuse or have
banned, with the time that they must wait. Each POP knows those of all POPs.`,
		Example: `  edgeproxy client list --app web
  edgeproxy client list --by client --all-pops
  edgeproxy client list --limited`,
		Args: checkArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if by != "" && by != "client" {
				return usagef("--by: %q is invalid; the only value is client", by)
			}
			if limited && q.Backend+by != "" {
				return usagef("--limited lists clients, not connections: leave out --backend and --by")
			}
			q.ByClient = by != ""
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				if limited {
					return t.listLimited(ctx, pop, q)
				}
				list, err := pop.Connections(ctx, q)
				if err != nil {
					return withFlagName(err)
				}
				t.cli.warnOfMissing(list.Silent, list.Draining)
				return t.cli.printResult(list, func() error { return t.cli.printConnections(list, q.ByClient) })
			})
		},
	}
	addConnectionFlags(cmd.Flags(), &q)
	cmd.Flags().StringVar(&by, "by", "", "show the number of connections per `client` address")
	cmd.Flags().BoolVar(&limited, "limited", false, "list the clients that rate limits refuse, instead of connections")
	cmd.Flags().IntVar(&q.Limit, "limit", 0, "maximum `number` of lines (default 1000)")
	return cmd
}

// warnOfMissing warns of what an answer lacks: POPs that did not answer, and connections in processes that an upgrade has replaced.
func (c *cli) warnOfMissing(pops []string, draining int64) {
	if len(pops) > 0 {
		c.printStderr("no answer from POP " + strings.Join(pops, ", "))
	}
	if draining > 0 {
		c.printStderr("this command skips " + plural(draining, "connection") + " that old processes still serve after an upgrade; such connections end by themselves")
	}
}

// printConnections prints a list of connections for people.
func (c *cli) printConnections(list api.Connections, byClient bool) error {
	var columns []column
	var rows [][]cell
	if byClient {
		columns = []column{{name: "client"}, {name: "country"}, {"connections", true}}
		for _, k := range list.Clients {
			rows = append(rows, []cell{{text: k.Client}, {text: k.Country}, {text: formatCount(int64(k.Connections))}})
		}
	} else {
		columns = []column{{name: "client"}, {name: "country"}, {name: "app"}, {name: "backend"}, {name: "pop"}, {"open", true}, {"in", true}, {"out", true}}
		for _, k := range list.Connections {
			rows = append(rows, []cell{{text: k.Client}, {text: k.Country}, {text: k.App}, {text: k.Backend}, {text: k.POP},
				{text: time.Since(k.Started).Round(time.Second).String()}, {text: formatCount(k.In)}, {text: formatCount(k.Out)}})
		}
	}
	if err := c.printTable(columns, rows); err != nil {
		return err
	}
	if more := list.Total - len(list.Connections); !byClient && more > 0 {
		c.printStderr(plural(more, "more connection") + " not shown; add --by client to count the connections per client address")
	}
	return nil
}

func (t *target) endClients() *cobra.Command {
	var q api.ConnectionQuery
	cmd := &cobra.Command{
		Use:        "end",
		SuggestFor: []string{"close", "kill", "disconnect"},
		Short:      "End open connections",
		Long: `Ends the open connections that the flags select; both sides see a reset.
Clients can connect again. To prevent that, use "edgeproxy client deny" for a
client, or "edgeproxy backend drain" for a backend.`,
		Example: `  edgeproxy client end --client 203.0.113.7 --all-pops
  edgeproxy client end --backend web-1`,
		Args: checkArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if q.Client == "" && q.App == "" && q.Backend == "" {
				return usagef("select the connections to end with --client, --app or --backend")
			}
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				ended, err := pop.EndConnections(ctx, q)
				if err != nil {
					return withFlagName(err)
				}
				t.cli.warnOfMissing(ended.Silent, ended.Draining)
				return t.cli.printText(ended, plural(ended.Ended, "connection")+" ended\n")
			})
		},
	}
	addConnectionFlags(cmd.Flags(), &q)
	return cmd
}

// ruleCommand returns the command "client deny" or "client allow".
func (t *target) ruleCommand(action string) *cobra.Command {
	rule := api.ClientRule{Action: action}
	var lasts time.Duration
	cmd := &cobra.Command{
		Use:        action + " CLIENTS",
		SuggestFor: map[string][]string{"deny": {"block", "ban"}, "allow": {"permit", "unblock"}}[action],
		Short:      map[string]string{"deny": "Block clients on all POPs", "allow": "Add a rule that exempts clients from a deny rule"}[action],
		Long: `CLIENTS is a network such as 203.0.113.0/24, an address, a country such as BR,
or all. The most specific rule wins: the longest network prefix, then the
country, then all. If two rules are equally specific, the rule for the client's
app wins. Open connections stay until you run "edgeproxy client end".

A new rule replaces the rule for the same clients and app. A temporary rule
(--for) never replaces a permanent rule: the permanent rule applies again when
the temporary rule expires.

To allow only one network: deny all, and allow that network.

At the default listener, a client must pass the rules of each app that has an
enabled backend there.`,
		Example: map[string]string{"deny": `  edgeproxy client deny 203.0.113.0/24 --for 1h
  edgeproxy client deny all --app admin`, "allow": `  edgeproxy client allow 203.0.113.7
  edgeproxy client allow 198.51.100.0/24 --app admin`}[action],
		Args: checkArgs("the CLIENTS"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if lasts < 0 || lasts > 0 && lasts < time.Second {
				return usagef("--for: %s is less than a second; give a duration such as 1h", lasts)
			}
			if action == "allow" && cmd.Flags().Changed("app") && rule.App == "" {
				if err := t.cli.lift(cmd.Context(), rule.Force, emptyRestrictionError("--app", "allows the clients at all apps")); err != nil {
					return err
				}
			}
			rule.Clients, rule.For = args[0], int64(lasts/time.Second)
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				made, err := pop.SetClientRule(ctx, rule)
				if fe, ok := errors.AsType[*mesh.FieldError](err); ok && fe.Field == "clients" {
					return usagef("CLIENTS: %s", fe.Message)
				}
				if err != nil {
					return withFlagName(err)
				}
				return t.cli.printResult(made, func() error {
					if made.Connected > 0 {
						t.cli.printStderr(openConnsWarning(made))
					}
					return errors.Join(t.cli.printRules([]api.ClientRule{made}), t.cli.printLines(indent("note: ", made.Notes)))
				})
			})
		},
	}
	cmd.Flags().StringVar(&rule.App, "app", "", "apply the rule only to this app, a `name`")
	cmd.Flags().DurationVar(&lasts, "for", 0, "lifetime of the rule, a `duration` such as 1h or 7d (default until the rule is removed)")
	cmd.Flags().BoolVar(&rule.Force, "force", false, map[string]string{
		"deny":  "continue even if the rule also shuts out the clients of another app at the default listener",
		"allow": forceGuardHelp + ", --app is empty, or the rule publishes a loopback server that may trust all clients",
	}[action])
	return cmd
}

// openConnsWarning returns a warning that open connections go on although a new rule denies them. It has the command
// that ends them, if one command can.
func openConnsWarning(r api.ClientRule) string {
	text := "denied clients still have " + plural(r.Connected, "connection") + " open on this POP"
	if !strings.ContainsAny(r.Clients, ".:") { // a country, or all
		return text
	}
	text += "; to end them: edgeproxy client end --all-pops --client " + r.Clients
	if r.App != "" {
		text += " --app " + r.App
	}
	return text
}

func (t *target) listRules() *cobra.Command {
	return &cobra.Command{
		Use:   "rules",
		Short: "List the rules that deny or allow clients",
		Long: `Lists the client rules that apply on all POPs. The settings allow_clients and
deny_clients of a POP also apply on that POP, but are not listed.`,
		Example: `  edgeproxy client rules`,
		Args:    checkArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				all, err := pop.ClientRules(ctx)
				if err != nil {
					return err
				}
				return t.cli.printResult(all, func() error { return t.cli.printRules(all) })
			})
		},
	}
}

func (c *cli) printRules(all []api.ClientRule) error {
	var rows [][]cell
	for _, r := range all {
		c.printWarnings(r.Warnings)
		paint, until := red, ""
		if r.Action == "allow" {
			paint = green
		}
		if !r.Until.IsZero() {
			until = human.Time(r.Until)
		}
		rows = append(rows, []cell{{text: r.Action, paint: paint}, {text: r.Clients}, {text: r.App}, {text: until}, {text: r.By}})
	}
	return c.printTable([]column{{name: "action"}, {name: "clients"}, {name: "app"}, {name: "until"}, {name: "by"}}, rows)
}

func (t *target) removeRule() *cobra.Command {
	app, force := "", false
	cmd := &cobra.Command{
		Use:        "forget CLIENTS",
		SuggestFor: []string{"remove", "delete", "rm"},
		Short:      "Remove a rule that denies or allows clients",
		Long: `Removes the rules for these clients, as "edgeproxy client rules" shows them:
both the permanent rule and the temporary rule.`,
		Example: `  edgeproxy client forget 203.0.113.0/24
  edgeproxy client forget all --app admin`,
		Args: checkArgs("the CLIENTS"),
		RunE: func(cmd *cobra.Command, args []string) error {
			clients, err := mesh.ParseClients(args[0])
			if err != nil {
				return usagef("CLIENTS: %v", err)
			}
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				id := mesh.ClientRuleID(clients, app)
				if err := pop.DeleteClientRule(ctx, id, force); err != nil {
					return err
				}
				return t.printDone(id, "removed")
			})
		},
	}
	cmd.Flags().StringVar(&app, "app", "", "remove the rule for this app, a `name`")
	cmd.Flags().BoolVar(&force, "force", false, forceGuardHelp)
	return cmd
}
