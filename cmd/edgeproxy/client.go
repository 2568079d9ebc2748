package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/timetext"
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
		Short:      "Who is connected, and who may connect",
		Long: `Lists and ends open connections, and keeps clients out or lets them in on all
POPs at once.` + runningHelp,
		Example: `  edgeproxy client list --by client --all-pops
  edgeproxy client deny 203.0.113.0/24 --for 1h
  edgeproxy client end --client 203.0.113.0/24 --all-pops`,
	})
	t.addRunningFlags(cmd.PersistentFlags())
	cmd.AddCommand(t.listClients(), t.endClients(), t.ruleCommand("deny"), t.ruleCommand("allow"), t.listRules(), t.removeRule())
	return cmd
}

// addConnectionFlags adds the flags that select connections.
func addConnectionFlags(fs *pflag.FlagSet, q *api.ConnectionQuery) {
	fs.StringVar(&q.Client, "client", "", "only those of this `address` or network, such as 203.0.113.0/24")
	fs.StringVar(&q.App, "app", "", "only those of this app, a `name`")
	fs.StringVar(&q.Backend, "backend", "", "only those to this backend, an `id`")
	fs.BoolVar(&q.AllPOPs, "all-pops", false, "on all POPs, not only on the one that is asked")
}

func (t *target) listClients() *cobra.Command {
	var q api.ConnectionQuery
	by := ""
	cmd := &cobra.Command{
		Use:        "list",
		SuggestFor: []string{"ls", "show"},
		Short:      "List the open connections",
		Long: `Lists the open connections, the latest first. --by client counts them for each
address (of IPv6 for each /64), the greatest first: who opens so many? Other POPs
send up to 1000 lines each.`,
		Example: `  edgeproxy client list --app web
  edgeproxy client list --by client --all-pops`,
		Args: checkArgs(), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if by != "" && by != "client" {
				return usagef("--by: %q is not client", by)
			}
			q.ByClient = by != ""
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				list, err := pop.Connections(ctx, q)
				if err != nil {
					return withFlagName(err)
				}
				t.cli.warnOfMissing(list.Silent, list.Draining)
				if t.json {
					return t.cli.printJSON(list)
				}
				return t.cli.printConnections(list, q.ByClient)
			})
		},
	}
	addConnectionFlags(cmd.Flags(), &q)
	cmd.Flags().StringVar(&by, "by", "", "count them by `client`")
	cmd.Flags().IntVar(&q.Limit, "limit", 0, "`number` of lines (default 1000)")
	return cmd
}

// warnOfMissing warns of what an answer lacks: POPs that did not answer, and connections in processes that an upgrade has replaced.
func (c *cli) warnOfMissing(pops []string, draining int64) {
	if len(pops) > 0 {
		c.printStderr("no answer from " + strings.Join(pops, ", "))
	}
	if draining > 0 {
		c.printStderr(fmt.Sprintf("%d connections are in processes from before an upgrade: they are not listed, and end by themselves", draining))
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
		c.printStderr(fmt.Sprintf("%d more; --by client counts them", more))
	}
	return nil
}

func (t *target) endClients() *cobra.Command {
	var q api.ConnectionQuery
	cmd := &cobra.Command{
		Use:        "end",
		SuggestFor: []string{"close", "kill", "disconnect"},
		Short:      "End open connections",
		Long: `Ends the open connections that the flags select; both sides see a reset. Clients
may come back: "edgeproxy client deny" keeps them out, and "edgeproxy backend
drain" keeps them from a backend.`,
		Example: `  edgeproxy client end --client 203.0.113.7 --all-pops
  edgeproxy client end --backend web-1`,
		Args: checkArgs(), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if q.Client == "" && q.App == "" && q.Backend == "" {
				return usagef("name whose connections: --client, --app or --backend")
			}
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				ended, err := pop.EndConnections(ctx, q)
				if err != nil {
					return withFlagName(err)
				}
				t.cli.warnOfMissing(ended.Silent, ended.Draining)
				if t.json {
					return t.cli.printJSON(ended)
				}
				return t.cli.print(fmt.Sprintf("%d connections ended\n", ended.Ended))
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
		SuggestFor: map[string][]string{"deny": {"block", "ban"}, "allow": {"permit", "unblock", "unban"}}[action],
		Short:      map[string]string{"deny": "Keep clients out, on all POPs", "allow": "Let clients in that another rule keeps out"}[action],
		Long: `CLIENTS are a network such as 203.0.113.0/24, an address, a country such as BR, or
all. The longest network counts, then the country, then all; of two that are equal
in that, the one for the client's app. Open connections go on until "edgeproxy
client end".

A new rule replaces the one for the same clients and app. A rule with --for never
replaces a lasting one: that applies again when the time is over.

To let in only one network: deny all, and allow that network.`,
		Example: map[string]string{"deny": `  edgeproxy client deny 203.0.113.0/24 --for 1h
  edgeproxy client deny all --app admin`, "allow": `  edgeproxy client allow 203.0.113.7
  edgeproxy client allow 198.51.100.0/24 --app admin`}[action],
		Args: checkArgs("the CLIENTS"), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			if lasts < 0 || lasts > 0 && lasts < time.Second {
				return usagef("--for: %s is less than a second", lasts)
			}
			rule.Clients, rule.For = args[0], int64(lasts/time.Second)
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				made, err := pop.SetClientRule(ctx, rule)
				if fe, ok := errors.AsType[*mesh.FieldError](err); ok && fe.Field == "clients" {
					return usagef("CLIENTS: %s", fe.Message)
				}
				if err != nil {
					return err
				}
				if t.json {
					return t.cli.printJSON(made)
				}
				if made.Connected > 0 {
					t.cli.printStderr(openConnsWarning(made))
				}
				return t.cli.printRules([]api.ClientRule{made})
			})
		},
	}
	cmd.Flags().StringVar(&rule.App, "app", "", "only for this app, a `name`")
	cmd.Flags().DurationVar(&lasts, "for", 0, "how long, a `duration` such as 1h or 7d (default until the rule is removed)")
	return cmd
}

// openConnsWarning returns a warning that open connections go on although a new rule denies them. It has the command
// that ends them, if one command can.
func openConnsWarning(r api.ClientRule) string {
	text := fmt.Sprintf("%d connections that it denies are open here and go on", r.Connected)
	if !strings.ContainsAny(r.Clients, ".:") { // a country, or all
		return text
	}
	text += ": edgeproxy client end --all-pops --client " + r.Clients
	if r.App != "" {
		text += " --app " + r.App
	}
	return text
}

func (t *target) listRules() *cobra.Command {
	return &cobra.Command{
		Use:   "rules",
		Short: "List the rules about who may connect",
		Long: `Lists the rules that hold on all POPs. Those in the settings of a POP
(allow_clients, deny_clients) hold there, too, and are not in the list.`,
		Example: `  edgeproxy client rules`,
		Args:    checkArgs(), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				all, err := pop.ClientRules(ctx)
				if err != nil {
					return err
				}
				if t.json {
					return t.cli.printJSON(all)
				}
				return t.cli.printRules(all)
			})
		},
	}
}

func (c *cli) printRules(all []api.ClientRule) error {
	var rows [][]cell
	for _, r := range all {
		for _, text := range r.Warnings {
			c.printStderr(text)
		}
		paint, until := red, ""
		if r.Action == "allow" {
			paint = green
		}
		if !r.Until.IsZero() {
			until = timetext.Format(r.Until)
		}
		rows = append(rows, []cell{{text: r.Action, paint: paint}, {text: r.Clients}, {text: r.App}, {text: until}, {text: r.By}})
	}
	return c.printTable([]column{{name: "action"}, {name: "clients"}, {name: "app"}, {name: "until"}, {name: "by"}}, rows)
}

func (t *target) removeRule() *cobra.Command {
	app := ""
	cmd := &cobra.Command{
		Use:        "forget CLIENTS",
		SuggestFor: []string{"remove", "delete", "rm"},
		Short:      "Remove a rule about who may connect",
		Long: `Removes the rules for these clients, as "edgeproxy client rules" shows them: the
lasting one and the one with an end.`,
		Example: `  edgeproxy client forget 203.0.113.0/24
  edgeproxy client forget all --app admin`,
		Args: checkArgs("the CLIENTS"), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			clients, err := mesh.ParseClients(args[0])
			if err != nil {
				return usagef("CLIENTS: %v", err)
			}
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				id := mesh.ClientRuleID(clients, app)
				if err := pop.DeleteClientRule(ctx, id); err != nil {
					return err
				}
				return t.printDone(id, "removed")
			})
		},
	}
	cmd.Flags().StringVar(&app, "app", "", "the rule for this app, a `name`")
	return cmd
}
