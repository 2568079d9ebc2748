package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/schema"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node"
	"github.com/spf13/cobra"
)

func newService(c *cli) *cobra.Command {
	t := &target{cli: c}
	cmd := makeGroup(&cobra.Command{
		Use:        "service",
		GroupID:    groupAsk,
		SuggestFor: []string{"services", "app", "apps"},
		Short:      "Apps: where all POPs listen for them, and what holds for their backends",
		Long: `Lists and changes the services. A service says where every POP listens for an app,
and has the defaults for its backends. Each is a row of the table services, which
SQL can change too, while edgeproxy runs or not.` + targetHelp,
		Example: `  edgeproxy service add web --listen :443 --mode tls-passthrough --sni www.example.com,*.shop.example.com
  edgeproxy service set web --health-check 'http path=/health interval=2s'
  edgeproxy service list
  sqlite3 -cmd '.timeout 5000' routing.db "UPDATE services SET hard_limit=200 WHERE app='web'"`,
	})
	t.addFlags(cmd.PersistentFlags())
	cmd.AddCommand(newServiceList(t), newServiceAdd(t), newServiceSet(t), newServiceRemove(t))
	return cmd
}

func newServiceList(t *target) *cobra.Command {
	return &cobra.Command{
		Use:        "list",
		SuggestFor: []string{"ls", "show", "get"},
		Short:      "List the services",
		Long: `Lists the services. A - stands where a service says nothing: then the POP's
settings hold (check, panic), or the documented defaults.

  listen   where every POP listens for it
  mode     what is done there: tcp, tls-passthrough or tls-terminate
  sni      names by which TLS clients ask for it
  check    how its backends are checked
  panic    percent of its backends that must be up, or checks are not believed
  soft     soft limit of its backends that have none of their own
  hard     hard limit of its backends that have none of their own
  conns    open now through this POP's listeners for it
  up       backends that take new connections, of all
  faults   POPs that cannot listen for it; "edgeproxy status" says why
  options  its other settings, if they are set; cert_until is the day on which
           its certificate expires`,
		Example: `  edgeproxy service list
  edgeproxy service list --json`,
		Args:              checkArgs(),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return t.callPOPOrFile(cmd, false, func(ctx context.Context, pop api.POP) error {
				all, err := pop.Services(ctx)
				if err != nil {
					return err
				}
				if t.json {
					return t.cli.printJSON(all)
				}
				return t.cli.printServices(all)
			})
		},
	}
}

// printServices prints a table for people.
func (c *cli) printServices(all []api.Service) error {
	columns := []column{{name: "app"}, {name: "listen"}, {name: "mode"}, {name: "sni"}, {name: "check"}, {"panic", true}, {"soft", true}, {"hard", true}, {"conns", true}, {"up", true}, {name: "faults"}, {name: "options"}}
	rows := make([][]cell, len(all))
	said := func(n int64) string {
		if n == 0 {
			return ""
		}
		return strconv.FormatInt(n, 10)
	}
	for i, s := range all {
		threshold, mode, open := "", "", ""
		if s.PanicThreshold != nil {
			threshold = fmt.Sprintf("%d%%", *s.PanicThreshold)
		}
		if len(s.Listen) > 0 {
			mode, open = s.Mode, strconv.FormatInt(s.Connections, 10)
		}
		up := cell{text: fmt.Sprintf("%d/%d", s.Up, s.Backends), paint: green}
		if s.Up < s.Backends {
			up.paint = yellow
		}
		if s.Up == 0 && s.Backends > 0 {
			up.paint = red
		}
		var pops []string
		for _, f := range s.Faults {
			if !slices.Contains(pops, f.POP) {
				pops = append(pops, f.POP)
			}
		}
		rows[i] = []cell{{text: s.App}, {text: strings.Join(s.Listen, ",")}, {text: mode}, {text: strings.Join(s.SNI, ",")}, {text: s.HealthCheck}, {text: threshold},
			{text: said(s.SoftLimit)}, {text: said(s.HardLimit)}, {text: open}, up, {text: strings.Join(pops, ","), paint: red}, {text: serviceOptions(s)}}
	}
	return c.printTable(columns, rows)
}

// serviceOptions returns the settings that have no column of their own, if they are set.
func serviceOptions(s api.Service) string {
	words := listOptions(s, slices.DeleteFunc(mesh.Tables.Settings("services"), func(c schema.Column) bool {
		return slices.Contains([]string{"listen", "mode", "sni", "health_check", "panic_threshold", "soft_limit", "hard_limit"}, c.Name)
	}))
	if s.CertUntil != nil {
		words = append(words, "cert_until="+s.CertUntil.UTC().Format(time.DateOnly))
	}
	return strings.Join(words, " ")
}

// checkHelp is part of the help of services and of backends.
const checkHelp = `

A health check is off, tcp, http or https, with any of port=8081 interval=5s
timeout=2s rise=2 fall=3. http and https also take path=/health status=200-399
host=name. Two POPs check each backend. It is down only if both say so.`

const serviceHelp = `

Without --listen, the default listener of each POP serves the app. With --private,
no listener does.

A web app needs --http and --host. The POPs then serve HTTPS at port 443, redirect
port 80, choose a backend for each request, and set X-Forwarded-For and -Proto.
Write --http=h2c for gRPC, and --mode tcp with a --listen for HTTP without TLS.

Services with --mode tls-passthrough or tls-terminate can share an address, because
their clients ask for a name (SNI). *.example.com stands for one label, and * for any
other name, or none. tls-passthrough leaves the handshake to the backend. For
tls-terminate each POP has certificates in its --cert-dir. With --cert acme the POPs
order and renew them at Let's Encrypt, whose terms you accept by that.`

func newServiceAdd(t *target) *cobra.Command {
	cmd := &cobra.Command{
		Use:        "add APP",
		SuggestFor: []string{"create", "new"},
		Short:      "Have all POPs listen for an app",
		Long:       `Adds a service; one that exists is not changed.` + serviceHelp + checkHelp,
		Example: `  edgeproxy service add web --http --host www.example.com --cert acme
  edgeproxy service add web --http --cert self-signed
  edgeproxy service add web --listen :443 --mode tls-passthrough --sni www.example.com
  edgeproxy service add db --listen :5432 --affinity-ttl 0
  edgeproxy service add cache --private`,
	}
	return serviceCommand(t, cmd, "added", true)
}

func newServiceSet(t *target) *cobra.Command {
	cmd := &cobra.Command{
		Use:        "set APP",
		SuggestFor: []string{"update", "change"},
		Short:      "Change the service of an app",
		Long: `Changes the settings that the flags name. It creates the service if there is none.
An empty text restores the default, as do -1 for --panic-threshold and --affinity-ttl,
and 0 for other numbers. Open connections do not change.` + serviceHelp + checkHelp,
		Example: `  edgeproxy service set myapp --health-check 'http path=/health interval=2s'
  edgeproxy service set web --to web=95,web-next=5 --fallback sorry
  edgeproxy service set db --health-check 'http port=8008 path=/primary' --checks primary
  edgeproxy service set myapp --soft 50 --hard 100 --panic-threshold 50
  sqlite3 -cmd '.timeout 5000' routing.db "INSERT INTO services (app, health_check) VALUES ('myapp', 'tcp interval=2s')"`,
	}
	return serviceCommand(t, cmd, "set", false)
}

func serviceCommand(t *target, cmd *cobra.Command, done string, isNew bool) *cobra.Command {
	cmd.Args, cmd.ValidArgsFunction = checkArgs("an APP"), cobra.NoFileCompletions
	patch := addTableFlags(cmd.Flags(), "services")
	flags := cmd.Flags()
	flags.Lookup("http").NoOptDefVal = string(mesh.HTTP1)
	hosts := flags.StringArray("host", nil, "`names` of a site, separated by commas; another name for --sni")
	keepAlive := flags.Duration("keep-alive", 0, "--keep-alive-ms as a `duration`, such as 4s")
	cmd.MarkFlagsMutuallyExclusive("host", "sni")
	cmd.MarkFlagsMutuallyExclusive("keep-alive", "keep-alive-ms")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var set api.ServicePatch
		patch(&set)
		if flags.Changed("host") {
			set.SNI = new(strings.Join(*hosts, ","))
		}
		if flags.Changed("keep-alive") {
			set.KeepAlive = new(keepAlive.Milliseconds())
		}
		if set == (api.ServicePatch{Force: set.Force}) && !isNew { // add needs no settings: a row alone keeps the name of the app
			return usagef("nothing to set; for example: %s", firstExample(cmd))
		}
		set.New = isNew
		return t.callPOPOrFile(cmd, true, func(ctx context.Context, pop api.POP) error {
			s, err := pop.SetService(ctx, args[0], set)
			if fe, ok := errors.AsType[*mesh.FieldError](err); ok && fe.Field == "sni" && flags.Changed("host") {
				return usagef("--host: %s", fe.Message)
			}
			if err != nil {
				return withServiceArgName(err)
			}
			created := ""
			if s.Created && !isNew {
				created = "there was no service " + s.App + ", so it was created"
			}
			return t.printChange(s, s.Warnings, args[0]+" "+done, created, s.Reach)
		})
	}
	return cmd
}

// withServiceArgName is like withFlagName, for commands whose argument is the app.
func withServiceArgName(err error) error {
	if fe, ok := errors.AsType[*mesh.FieldError](err); ok && fe.Field == "app" {
		return usagef("APP: %s", fe.Message)
	}
	return withFlagName(err)
}

func newServiceRemove(t *target) *cobra.Command {
	return &cobra.Command{
		Use:        "remove APP",
		SuggestFor: []string{"rm", "delete", "del"},
		Short:      "Remove the service of an app",
		Long: `Removes a service with its options. The POPs close its listeners. Its backends stay,
and the default listener serves them from then on, even if the app was private: remove
them first if that is not wanted. Open connections stay open.`,
		Example: `  edgeproxy service remove myapp`,
		Args:    checkArgs("an APP"), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			return t.callPOPOrFile(cmd, false, func(ctx context.Context, pop api.POP) error {
				if err := pop.DeleteService(ctx, args[0]); err != nil {
					return withServiceArgName(err)
				}
				if file, ok := pop.(*node.File); ok { // the client of a running POP has printed this
					sentence, warnings := file.Reach(args[0])
					for _, line := range append([]string{sentence}, warnings...) {
						t.cli.printStderr(line)
					}
				}
				return t.printDone(args[0], "removed")
			})
		},
	}
}
