package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/spf13/cobra"
)

func newServiceShow(t *target) *cobra.Command {
	return &cobra.Command{
		Use:        "show APP",
		SuggestFor: []string{"get", "describe", "inspect"},
		Short:      "Show a site or another service with its routes and backends",
		Long: `Shows the names, certificate and routes of a service, and then each app behind
it with its options and backends, also those of --to and --fallback.

The target of a route has its own options, and those that it inherits from the
site. To change one only for the target, use "edgeproxy service set TARGET".`,
		Example: `  edgeproxy service show web
  edgeproxy service show web --json`,
		Args: checkArgs("an APP"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return t.callPOPOrFile(cmd, false, func(ctx context.Context, pop api.POP) error {
				s, err := readSite(ctx, pop, args[0])
				if err != nil {
					return err
				}
				return t.cli.printText(s, s.text())
			})
		},
	}
}

// shownSite is the result of "service show".
type shownSite struct {
	Service  api.Service   `json:"service"`
	Targets  []shownTarget `json:"targets"`
	Backends []api.Backend `json:"backends"`
	Warnings []api.Warning `json:"warnings,omitempty"`
	Advice   []api.Warning `json:"advice,omitempty"`

	snap     *mesh.Snapshot
	services map[string]api.Service
}

// shownTarget is the site's own app or the target of its routes, with the options that hold for it.
type shownTarget struct {
	App       string   `json:"app"`
	Site      string   `json:"site"`
	Options   []string `json:"options,omitempty"`
	Inherited []string `json:"inherited,omitempty"` // from Site, or from the router of a replay

	way dispatch.Way
}

func readSite(ctx context.Context, pop api.POP, app string) (*shownSite, error) {
	services, err := pop.Services(ctx)
	if err != nil {
		return nil, err
	}
	s := &shownSite{Targets: []shownTarget{}, snap: dispatch.FromAPI(services), services: map[string]api.Service{}}
	for _, service := range services {
		s.services[service.App] = service
	}
	if s.Service = s.services[app]; s.Service.App == "" {
		return nil, noSuchSite(app)
	}
	for _, w := range waysOf(s.snap, app) {
		s.addTarget(w)
	}
	has := func(name string) bool {
		return name == app || slices.ContainsFunc(s.Targets, func(t shownTarget) bool { return t.way.Names(name) })
	}
	list, listErr := pop.Backends(ctx)
	status, statusErr := pop.Status(ctx)
	s.Backends = slices.DeleteFunc(append([]api.Backend{}, list.Backends...), func(b api.Backend) bool { return !has(b.App) })
	isOfOtherApp := func(w api.Warning) bool { return !has(w.App) }
	s.Warnings, s.Advice = slices.DeleteFunc(status.Warnings, isOfOtherApp), slices.DeleteFunc(status.Advice, isOfOtherApp)
	return s, cmp.Or(listErr, statusErr)
}

// waysOf returns the ways of an app's service, those of the routes and replays that lead to it, and its own replays.
func waysOf(snap *mesh.Snapshot, app string) (all []dispatch.Way) {
	for i, site := range snap.Services {
		if site.App != app && slices.Contains(site.Routes.Targets(), app) {
			w := dispatch.To(snap, &snap.Services[i], app)
			all = append(append(all, w), w.Replays(snap)...)
		}
	}
	for i := range snap.Services {
		for _, w := range dispatch.All(snap, &snap.Services[i]) {
			if w.RouterOptions != nil && w.Target.App == app {
				all = append(all, w)
			}
		}
	}
	if own := snap.Service(app); len(all) == 0 || len(own.Listen) > 0 {
		return append(dispatch.Needed(snap, &own), all...)
	}
	return all
}

// ownLines are the keys of the settings that do not stand among the options.
var ownLines = []string{"cert", "routed", "maintenance", "maintenance_except", "send_to", "fallback"}

// addTarget adds the target of a way, unless another route has led to it.
func (s *shownSite) addTarget(w dispatch.Way) {
	t := shownTarget{App: w.Target.App, Site: w.Site.App, way: w}
	if slices.ContainsFunc(s.Targets, func(o shownTarget) bool { return o.App == t.App && o.Site == t.Site }) {
		return
	}
	shown := slices.Clone(ownLines)
	if w.RouterOptions != nil {
		for _, c := range dispatch.IgnoredOnReplays(w.Target) {
			shown = append(shown, c.Key())
		}
	}
	for _, setting := range w.Settings() {
		shown = append(shown, setting.Key())
		if word := optionWord(setting.Column, setting.Value); setting.From == t.App {
			t.Options = append(t.Options, word)
		} else {
			t.Inherited = append(t.Inherited, word)
		}
	}
	t.Options = append(optionWords(s.services[t.App], shown...), t.Options...)
	s.Targets = append(s.Targets, t)
}

// fact returns a text behind its label, or "" for an empty text.
func fact(label, text string) string { return wrap(fmt.Sprintf("%-15s", label), text, textWidth) }

func (s *shownSite) text() string {
	v, site := s.Service, s.snap.Service(s.Service.App)
	text := fact("service", v.App) + fact("names", strings.Join(v.SNI, ", ")) +
		fact("listen", listenText(v)) +
		fact("certificate", certificateText(v)) + fact("maintenance", maintenanceText(v))
	if !slices.ContainsFunc(s.Targets, func(t shownTarget) bool { return t.App == v.App }) { // routes take all requests
		text += fact("options", strings.Join(optionWords(v, ownLines...), " "))
	}
	for _, w := range s.Warnings {
		text += fact("warning", w.Text)
	}
	for _, w := range s.Advice {
		text += fact("advice", w.Text)
	}
	for _, r := range httproute.ForPeople(v.Routes) {
		words := r.String()
		if w, d := dispatch.Find(s.snap, &site, r.Host, r.Sample()); r.Target() == "" && d.Redirect == "" && d.Status == 0 {
			words += " (app " + w.Target.App + ")"
		}
		text += fact("route", words)
	}
	for _, t := range s.Targets {
		text += "\n" + s.targetText(t)
	}
	return text
}

func listenText(s api.Service) string {
	own := cmp.Or(around("", strings.Join(s.Listen, ", "), " ("+s.Mode+")"), "no listener of its own")
	if s.AtDefault {
		return own + "; the default listener serves it"
	}
	return own
}

func certificateText(s api.Service) string {
	source := cmp.Or(s.Cert, "from cert_dir")
	switch {
	case mesh.Mode(s.Mode) != mesh.TLSTerminate:
		return ""
	case s.CertUntil != nil:
		return source + ", until " + s.CertUntil.UTC().Format(time.DateOnly)
	}
	return source
}

func maintenanceText(s api.Service) string {
	if !s.Maintenance {
		return ""
	}
	return s.App + " answers 503" + around(", except to ", strings.Join(s.MaintenanceExcept, ", "), "")
}

func (s *shownSite) targetText(t shownTarget) string {
	title, source, rules := t.App, t.Site, dispatch.ActiveRules(t.way.Target)
	if t.Site != s.Service.App {
		title += ", behind routes of " + t.Site
	}
	if t.way.RouterOptions != nil {
		source, rules = t.way.RouterOptions.App, nil
		title = t.App + ", by replays of " + source
		if t.Site != source && t.Site != s.Service.App {
			title += " behind routes of " + t.Site
		}
	}
	if t.way.IsLogin {
		title += ", the login server"
	}
	text := fact("app", title) + fact("  own options", strings.Join(t.Options, " ")) +
		fact("  inherited", around("from "+source+": ", strings.Join(t.Inherited, " "), ""))
	for _, m := range dispatch.Maintenance(s.snap, t.way.Site, t.way.Target) {
		if m.App != s.Service.App && !t.way.IsLogin {
			text += fact("  maintenance", maintenanceText(s.services[m.App]))
		}
	}
	for _, r := range rules {
		text += fact("  match", r.Text)
	}
	for _, app := range t.way.Apps {
		if app.IsFallback {
			text += fact("  fallback", app.Name)
		} else if t.way.Target.SendTo != nil {
			text += fact("  to", fmt.Sprintf("%s, %g%%", app.Name, 100*float64(app.Parts)/mesh.AllParts))
		}
		text += fact("    blocked", app.Block.String()) + cmp.Or(s.backendLines(app.Name), fact("    backend", "none"))
	}
	return text
}

func (s *shownSite) backendLines(app string) string {
	var text strings.Builder
	for _, b := range s.Backends {
		if b.App != app {
			continue
		}
		line := fmt.Sprintf("%s: %s, %s%s, %d", b.ID, b.State, cmp.Or(b.Files, b.Addr)+around(" with PHP (", b.PHP, ")"),
			around(" at ", b.POP, ""), b.Connections-b.FreeStreams)
		if b.HardLimit > 0 {
			line += fmt.Sprint(" of ", b.HardLimit)
		}
		line += " open"
		if b.FreeStreams > 0 {
			line += ", and " + plural(b.FreeStreams, "stream") + " without slot"
		}
		text.WriteString(fact("    backend", line) + fact("", describeWhy(b.State, b.Why)))
	}
	return text.String()
}
