// Package warnings lists the problems of the mesh as a POP sees them, with the commands that help.
//
//	w := warnings.New(router, health, tunnels)
//	status.Warnings = w.List(status, now)
//	advice := warnings.Advice(snap, id, patch, emptyRegion) // about a change that is valid
//	sentence, list := warnings.Reach(snap, listener, "db")  // where clients reach an app
//
// Package losses reports lost backends, with the change that took them away.
package warnings

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/frontdoor"
	"github.com/edgeproxy/edgeproxy/internal/shellword"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/certificates"
	"github.com/edgeproxy/edgeproxy/node/internal/health"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

const clockWarning = 500 // ms between this machine's clock and mesh time

// Health knows which backends and POPs answer.
type Health interface {
	// Apps returns the state of the backends, by app.
	Apps(now time.Time) map[string]health.App
	// LastHeard returns when a POP has last sent a report.
	LastHeard(pop string) (time.Time, bool)
}

// Tunnels has the warnings about backends that only one POP reaches.
type Tunnels interface {
	Warnings() []api.Warning
}

// Warnings finds the warnings of one POP.
type Warnings struct {
	router  *route.Router
	health  Health
	tunnels Tunnels
}

// New returns the warnings of a POP.
func New(router *route.Router, h Health, t Tunnels) *Warnings { return &Warnings{router, h, t} }

// List returns the problems of the mesh, first those that keep clients from being served. st is the status
// of this POP.
func (w *Warnings) List(st api.Status, now time.Time) []api.Warning {
	all := []api.Warning{}
	add := func(help, command, format string, args ...any) {
		all = append(all, api.Warning{Help: help, Text: fmt.Sprintf(format, args...), Command: command})
	}
	if !st.Ready && st.State != string(frontdoor.Maintenance) {
		add("pop-not-ready", "", "%s is not ready: %s", st.Node, strings.Join(st.Reasons, "; "))
	}
	snap := w.router.Snapshot()
	apps := w.health.Apps(now)
	for _, onlyDown := range []bool{true, false} {
		for _, app := range slices.Sorted(maps.Keys(apps)) {
			if a := apps[app]; len(a.Down) > 0 && (a.Serving == 0) == onlyDown {
				add("backends-down", "edgeproxy backend list", "%s", appText(app, a))
				all[len(all)-1].Since = a.Since
			}
		}
	}
	for _, m := range st.Members {
		if m.Status == "failed" {
			add("pop-does-not-answer", "edgeproxy pop list", "POP %s does not answer; if it will not return, run: edgeproxy pop forget %s", m.Name, shellword.Quote(m.Name))
			if at, ok := w.health.LastHeard(m.Name); ok {
				all[len(all)-1].Since = at.UTC()
			}
		}
	}
	all = slices.Concat(all, setup(st), w.tunnels.Warnings())
	for _, f := range st.Faults {
		add("pop-fault", "", "%s", f)
	}
	all = append(all, certificates.Warnings(st.Certs, now)...)
	for _, r := range snap.DNSRecords {
		if r.Type == "ALIAS" && !hasApp(snap, r.Value) {
			add("alias-without-app", "", "the DNS name %s points to the app %s, which does not exist; add the app, or remove the record", r.Name, r.Value)
		}
	}
	if st.Error != "" {
		add("changes-not-sent", "", "POP %s cannot replicate: %s", st.Node, st.Error)
	}
	if n := len(st.Problems); n > 0 {
		add("invalid-rows", "edgeproxy check", "routing.db has invalid values, which are ignored: %d in all; correct or delete them", n)
	}
	if text := Weightless(snap); text != "" {
		add("weight-zero", "edgeproxy backend drain ID", "%s", text)
	}
	if math.Abs(st.Offset) > clockWarning {
		add("clock", "timedatectl", "the clock of %s differs from mesh time (the time that the POPs share) by %+.1f s; turn on NTP", st.Node, -st.Offset/1000)
	}
	return all
}

// hasApp reports whether there is an app of that name, in any letter case, as in DNS.
func hasApp(snap *mesh.Snapshot, app string) bool {
	return slices.ContainsFunc(snap.Services, func(s mesh.Service) bool { return strings.EqualFold(s.App, app) }) ||
		slices.ContainsFunc(snap.Backends, func(b mesh.Backend) bool { return !b.Deleted && strings.EqualFold(b.App, app) })
}

func appText(app string, a health.App) string {
	if app == "" {
		app = "(no app)"
	}
	text := fmt.Sprintf("%s: %d of %d backends cannot serve: ", app, len(a.Down), a.Serving+len(a.Down))
	if a.Serving == 0 {
		text = app + ": no backend can serve: "
	}
	return text + Names(a.Down)
}
