package main

import (
	"context"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/timetext"
	"github.com/spf13/cobra"
)

func newToken(c *cli) *cobra.Command {
	t := &target{cli: c}
	cmd := makeGroup(&cobra.Command{
		Use:        "token",
		GroupID:    groupMesh,
		SuggestFor: []string{"tokens"},
		Short:      "Tokens for people and programs that may do less",
		Long: `Makes and revokes tokens for the API, which are valid on all POPs. The token in a
POP's settings (api_token) may do everything; give others one of these. A POP
without api_token also accepts requests that have no token.

  read   the web page, status, metrics, backends, explain and watch
  agent  registers backends and sends their heartbeats, of one app with --app
  admin  everything, as the token in the settings` + runningHelp,
		Example: `  edgeproxy token add prometheus
  edgeproxy token add deploy --role agent --app web
  edgeproxy token revoke prometheus`,
	})
	t.addRunningFlags(cmd.PersistentFlags())
	cmd.AddCommand(t.addToken(), t.listTokens(), t.revokeToken())
	return cmd
}

func (t *target) addToken() *cobra.Command {
	var token api.Token
	var lasts time.Duration
	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Make a token",
		Long: `Makes a token and prints it. It is shown this once: the mesh only keeps its hash.
Write it to a new file: > empties a file that is there, also if the command fails.
With --for the token ends by itself, and its name is free again.`,
		Example: `  edgeproxy token add prometheus
  edgeproxy token add anna --role admin --for 90d
  (umask 077; edgeproxy token add prometheus > prometheus-token)`,
		Args: checkArgs("a NAME"), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("for") && lasts < time.Second {
				return usagef("--for: %s is less than a second", lasts)
			}
			token.Name, token.For = args[0], int64(lasts/time.Second)
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				made, err := pop.AddToken(ctx, token)
				if err != nil {
					return err
				}
				if t.json {
					return t.cli.printJSON(made)
				}
				return t.cli.print(made.Secret + "\n")
			})
		},
	}
	cmd.Flags().StringVar(&token.Role, "role", api.RoleRead, "what it may do: `role` read, agent or admin")
	cmd.Flags().StringVar(&token.App, "app", "", "the only app whose backends an agent may register, a `name`")
	cmd.Flags().DurationVar(&lasts, "for", 0, "how long it is valid, a `duration` such as 90d (default until it is revoked)")
	cmd.Flags().BoolVar(&token.Force, "force", false, "allow --for although a POP runs an earlier version, which refuses the token")
	return cmd
}

func (t *target) listTokens() *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List the tokens",
		Long:    `Lists the tokens by name. The tokens themselves are stored nowhere.`,
		Example: `  edgeproxy token list`,
		Args:    checkArgs(), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				all, err := pop.Tokens(ctx)
				if err != nil {
					return err
				}
				if t.json {
					return t.cli.printJSON(all)
				}
				var rows [][]cell
				for _, x := range all {
					rows = append(rows, []cell{{text: x.Name}, {text: x.Role}, {text: x.Created.Local().Format(time.DateOnly)}, {text: x.App}, tokenState(x)})
				}
				return t.cli.printTable([]column{{name: "name"}, {name: "role"}, {name: "created"}, {name: "app"}, {name: "state"}}, rows)
			})
		},
	}
}

// tokenState returns a cell that says whether a token is valid, and when that changes or has changed.
func tokenState(t api.Token) cell {
	switch until := timetext.Format(t.Until); {
	case !t.Revoked.IsZero():
		return cell{"revoked " + timetext.Format(t.Revoked), yellow}
	case t.Until.IsZero():
		return cell{text: "valid"}
	case time.Now().Before(t.Until):
		return cell{text: "valid until " + until}
	default:
		return cell{"ended " + until, yellow}
	}
}

func (t *target) revokeToken() *cobra.Command {
	return &cobra.Command{
		Use:     "revoke NAME",
		Short:   "Make a token invalid on all POPs",
		Long:    `Revokes a token on all POPs. Those that cannot be reached now refuse it when they are back.`,
		Example: `  edgeproxy token revoke prometheus`,
		Args:    checkArgs("a NAME"), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				if err := pop.RevokeToken(ctx, args[0]); err != nil {
					return err
				}
				return t.printDone(args[0], "revoked")
			})
		},
	}
}
