package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/expose"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/spf13/cobra"
)

type exposeCommand struct {
	target
	request expose.Request
	timeout time.Duration
	noWait  bool
	force   bool

	stateless bool // the value of the flag; request has it only if it was given
}

// exposed is the output of expose --json.
type exposed struct {
	URL      string   `json:"url"`
	App      string   `json:"app"`
	Backend  string   `json:"backend"`
	Change   string   `json:"change,omitempty"`    // that has added the backend; empty: it existed
	ServedBy []string `json:"served_by,omitempty"` // only if the site has responded
	Missing  string   `json:"missing,omitempty"`   // why it has not
}

func newExpose(c *cli) *cobra.Command {
	e := &exposeCommand{cli: c}
	cmd := &cobra.Command{
		Use:        "expose ADDRESS|DIRECTORY",
		SuggestFor: []string{"publish", "reverse-proxy", "file-server"},
		Short:      "Serve a port or a directory of this machine by HTTPS",
		Long: `Adds a web site with its certificate, and this machine's backend, as one change.
It is short for "service add --website" and "backend add". ADDRESS is :PORT,
host:port, https://host or unix:PATH. A DIRECTORY must be below the setting
file_roots: /srv or /var/www by default. For PHP, use "backend add --php".

With --host, the certificate comes from Let's Encrypt, and you accept its terms.
First add an A record for the name, and open the ports 80 and 443. Without
--host, the site responds to any name, and its certificate is self-signed. So is
that of a name that ends with .localhost.

If a site has that host, the command only adds the backend. So run it on each
machine that has the app. If you repeat it, nothing changes. To take the site
down, use "service remove APP --with-backends".

By default, a client keeps its backend. With --stateless, the POPs choose one
for each request, and repeat a GET at another one also after an error or a
delay. For a site that exists, this flag applies to all its machines.

It waits for the first response. If there is none, it names what is missing and
exits with 1, and the site stays. On a machine that is not set up, it offers to
begin a secured mesh.` + runningHelp,
		Example: `  edgeproxy expose :3000 --host example.com
  edgeproxy expose :3000 --host api.example.com --stateless
  edgeproxy expose /srv/shop --spa --host example.org,www.example.org
  edgeproxy expose :3000 --listen :8443`,
		Args:              checkArgs("an ADDRESS or a DIRECTORY"),
		ValidArgsFunction: completeFiles,
		RunE: func(cmd *cobra.Command, args []string) error {
			e.request.Stateless = ifGiven(cmd.Flags(), "stateless", &e.stateless)
			if err := e.parse(args[0]); err != nil {
				return usageError{wrappedError{withFlagName(err)}}
			}
			if err := e.run(cmd); err != nil {
				return wrappedError{err}
			}
			return nil
		},
	}
	flags := cmd.Flags()
	e.addRunningFlags(flags)
	flags.StringArrayVar(&e.request.Hosts, "host", nil, "host `names` of the site, separated by commas")
	flags.StringArrayVar(&e.request.Listen, "listen", nil, "`addresses` of the site at every POP (default :443)")
	flags.StringVar(&e.request.Cert, "cert", "", "`source` of a new site's certificate: acme or self-signed")
	flags.BoolVar(&e.request.SPA, "spa", false, "for a directory: replace a missing page by /index.html")
	flags.BoolVar(&e.stateless, "stateless", false, statelessUsage+": short for --affinity-ttl 0 --retry")
	flags.DurationVar(&e.timeout, "timeout", time.Minute, "`time` to wait for the mesh, and for the first response")
	flags.BoolVar(&e.force, "force", false, forceGuardHelp)
	flags.BoolVar(&e.noWait, "no-wait", false, "do not wait for the first response")
	return cmd
}

func (e *exposeCommand) parse(source string) error {
	if e.timeout <= 0 {
		return errors.New("--timeout must be above 0, such as 90s; or give --no-wait")
	}
	if err := e.request.Parse(source); err != nil || e.api != "" {
		return err
	}
	if e.request.Files != "" {
		return e.request.InspectDirectory()
	}
	e.request.InspectPort()
	return nil
}

func (e *exposeCommand) run(cmd *cobra.Command) error {
	do := func(_ context.Context, pop *api.Client) error { return e.expose(cmd, pop) }
	err := e.callPOP(cmd, do)
	if !errors.Is(err, errNoPOP) || !e.cli.isNewMachine(cmd) {
		return err
	}
	if err := e.offerMesh(cmd); err != nil {
		return err
	}
	if err = e.callPOP(cmd, do); errors.Is(err, errNoPOP) {
		return errors.New("this machine has no systemd service of edgeproxy: start the POP as shown above, and repeat this command")
	}
	return err
}

func (e *exposeCommand) expose(cmd *cobra.Command, pop *api.Client) error {
	ctx := cmd.Context()
	plan, err := e.plan(ctx, pop)
	if err != nil {
		return err
	}
	result := exposed{URL: plan.URL(), App: plan.Site.App, Backend: plan.Backend}
	e.say(indent("warning: ", plan.Warnings)...)
	if plan.File != nil {
		result.Change, err = e.write(cmd, pop, plan)
	} else if !plan.ChangesSite() {
		e.say("the site has this backend already; nothing is changed")
	}
	if err == nil && plan.ChangesSite() {
		err = e.changeSite(cmd, pop, plan.Site.App)
	}
	if err != nil {
		return err
	}
	if e.noWait {
		e.sayName(plan)
		return e.cli.printText(result, result.URL+" is set up, but was not tried\n")
	}
	if err := e.await(ctx, func() error { return plan.Check(ctx, pop) }); err != nil {
		result.Missing = err.Error()
		err = fmt.Errorf("%s is set up, but something is missing:\n%w\nto check again, repeat this command", result.URL, err)
		return errors.Join(err, e.cli.printText(result, ""))
	}
	rows, err := expose.Read(ctx, pop)
	if err := cmp.Or(err, plan.CheckRows(rows)); err != nil {
		return err
	}
	result.ServedBy = rows.Servers(result.App)
	e.sayName(plan)
	return e.cli.printText(result, wrap("", result.URL+" is served by "+joinWithAnd(result.ServedBy), textWidth))
}

// plan waits until the POP has the rows of the mesh, so that no site of another POP is overwritten.
func (e *exposeCommand) plan(ctx context.Context, pop *api.Client) (*expose.Plan, error) {
	var rows expose.Rows
	var readErr error
	err := e.await(ctx, func() error {
		if rows, readErr = expose.Read(ctx, pop); readErr != nil {
			return nil
		}
		return rows.CheckComplete()
	})
	if readErr != nil {
		return nil, readErr
	} else if err != nil {
		return nil, fmt.Errorf("%w\nnothing was written; see \"edgeproxy status\", and repeat this command", err)
	}
	return expose.NewPlan(e.request, rows)
}

// aboutFile matches the words of apply about its file, which the user of expose has not seen.
var aboutFile = regexp.MustCompile(`(?m)^line \d+: (\w+ \S+: )?(ip: )?|; also add "hard: NUMBER" to the file`)

// inlineCommand matches a command in a note. It gets a line of its own, so that it can be copied.
var inlineCommand = regexp.MustCompile(`: (edgeproxy [^;]+)(; )?`)

// saysSiteIsOpen reports whether a note of apply names a new listener. The POP may still find that its port is taken.
func saysSiteIsOpen(note string) bool { return strings.Contains(note, " is now open at ") }

// write applies the plan, and returns the ID of the change.
func (e *exposeCommand) write(cmd *cobra.Command, pop *api.Client, plan *expose.Plan) (string, error) {
	applied, err := pop.Apply(cmd.Context(), plan.File, api.ApplyOptions{Force: e.force})
	if fe, ok := errors.AsType[*mesh.FieldError](err); ok && strings.Contains(fe.Message, "stateless: unknown YAML key") {
		return "", fmt.Errorf("--stateless: %w\nnothing was written", errOlderPOP)
	} else if ok {
		return "", usagef("%s\nnothing was written", aboutFile.ReplaceAllString(fe.Message, ""))
	} else if err != nil {
		return "", err
	}
	if plan.IsNew && plan.Site.Cert == mesh.SourceACME {
		e.say("added service "+plan.Site.App, "with its certificate you accept the terms of Let's Encrypt, or of the authority in the setting acme_directory")
	} else if plan.IsNew {
		e.say("added service "+plan.Site.App, "its certificate is self-signed, so browsers warn of it")
	}
	e.say("added backend "+plan.Backend, around("to undo this change: edgeproxy undo ", applied.Change, ""))
	e.sayEffects(applied.Warnings, slices.DeleteFunc(applied.Notes, saysSiteIsOpen))
	return applied.Change, e.cli.confirm(cmd, pop)
}

// changeSite gives --stateless to a site that exists.
func (e *exposeCommand) changeSite(cmd *cobra.Command, pop *api.Client, app string) error {
	site, err := pop.SetService(cmd.Context(), app, api.ServicePatch{Stateless: e.request.Stateless})
	if err != nil {
		return withFlagName(err)
	}
	state := "is now stateless"
	if !e.stateless {
		state = "is no longer stateless"
	}
	e.say("service "+app+" "+state, `that is a change of its own; to undo it, see "edgeproxy history"`)
	e.sayEffects(site.Warnings, site.Notes)
	return e.cli.confirm(cmd, pop)
}

// sayEffects prints the warnings and notes of a change.
func (e *exposeCommand) sayEffects(warnings, notes []string) {
	for _, line := range slices.Concat(indent("warning: ", warnings), indent("note: ", notes)) {
		e.say(inlineCommand.ReplaceAllString(aboutFile.ReplaceAllString(line, ""), ":\n  $1\n"))
	}
}

// await repeats check until it returns nil, and prints each new reason. After the timeout it returns the last error.
func (e *exposeCommand) await(ctx context.Context, check func() error) error {
	ctx, cancel := context.WithTimeout(ctx, e.timeout)
	defer cancel()
	shown := map[string]bool{}
	for pause := waitPollInterval; ; pause = min(pause*3/2, waitShowInterval) {
		err := check()
		if err == nil || errors.Is(err, expose.ErrOrderFailed) || ctx.Err() != nil {
			return err
		}
		for line := range strings.SplitSeq(err.Error(), "\n") {
			if !shown[line] && pause > waitPollInterval { // the first check often comes too early
				shown[line] = true
				e.say("waiting: " + line)
			}
		}
		loops.Sleep(ctx, pause)
	}
}

// sayName prints the name by which other commands know the site.
func (e *exposeCommand) sayName(plan *expose.Plan) {
	e.say("in other commands, this site is named " + plan.Site.App)
}

// say prints progress to stderr.
func (e *exposeCommand) say(texts ...string) {
	for line := range strings.Lines(wrapMessage(strings.Join(texts, "\n"))) {
		e.cli.printStderr(strings.TrimSuffix(line, "\n"))
	}
}

// wrapMessage breaks the lines of a text for stderr. Indented lines are commands, and stay whole.
func wrapMessage(text string) (wrapped string) {
	for line := range strings.SplitSeq(text, "\n") {
		if strings.HasPrefix(line, "  ") {
			wrapped += line + "\n"
		} else {
			wrapped += wrap("", line, textWidth-len("edgeproxy: "))
		}
	}
	return strings.TrimSuffix(wrapped, "\n")
}

// wrappedError is an error whose lines fit a terminal.
type wrappedError struct{ error }

func (e wrappedError) Error() string { return wrapMessage(e.error.Error()) }
func (e wrappedError) Unwrap() error { return e.error }

// joinWithAnd returns names as in "ap, eu and us".
func joinWithAnd(names []string) string {
	if last := len(names) - 1; last > 0 {
		return strings.Join(names[:last], ", ") + " and " + names[last]
	}
	return cmp.Or(strings.Join(names, ""), "no backend")
}
