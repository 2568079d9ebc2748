package admin

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/node/internal/listeners"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
	"github.com/rs/zerolog"
)

// Explain implements api.POP.
func (a *Admin) Explain(ctx context.Context, client netip.Addr, app string) (route.Explanation, error) {
	return a.ExplainRequest(ctx, client, app, api.RequestDetails{})
}

// ExplainRequest is Explain for a request with details.
func (a *Admin) ExplainRequest(_ context.Context, client netip.Addr, app string, r api.RequestDetails) (route.Explanation, error) {
	client = client.Unmap()
	q := route.Query{App: cmp.Or(app, a.cfg.App), Client: client, Key: r.KeyHash, Place: a.cfg.Countries.Lookup(client)}
	if q.App == listeners.AllApps {
		q.App = ""
	} else if q.App == "" {
		q.App = onlyListeningApp(a.router.Snapshot())
		q.NoListener = q.App == ""
	}
	service := a.router.Snapshot().Service(q.App)
	source, _ := mesh.ParseKeySource(service.AffinityKey) // package mesh has checked it
	if r.KeyHash != 0 && !source.IsInRequest() {
		return route.Explanation{}, keyHasNoEffect(q.App, source)
	}
	now := time.Now()
	e := a.explainByRules(q, &service, r, now)
	if r.KeyHash == 0 && source.IsInRequest() {
		rule := "are balanced"
		if service.AffinityCookie {
			rule = "follow the affinity cookie"
		}
		e.Conditions = append(e.Conditions, fmt.Sprintf("Requests without the affinity key (%s) %s; --key explains one that has it.", source, rule))
	}
	if isUnbound := e.Reason == route.ReasonHash && e.KeyLeaves == ""; isUnbound && source.Kind == mesh.KeyCookie && e.Match == "" {
		e.Conditions = append(e.Conditions, "A browser with the affinity cookie gets that cookie's backend instead.")
	}
	avoided := a.avoidedBackends()
	for i := range e.Candidates {
		if c := &e.Candidates[i]; c.Excluded == route.Unresolved {
			_, c.Why, _ = a.router.Snapshot().LeftOut(c.ID)
		} else if c.Excluded != route.Included {
			b, _ := a.router.Snapshot().Backend(c.ID)
			c.Why = a.exclusionReason(c.Excluded, b, now)
			c.LacksAgent = c.Excluded == route.Failing && b != nil && b.LacksAgent()
		} else {
			c.Why = avoided[c.ID]
		}
	}
	return e, nil
}

// keyHasNoEffect returns the error for a key at an app whose requests have none.
func keyHasNoEffect(app string, source mesh.KeySource) error {
	message := "the app " + app + " has no --affinity-key"
	if app == "" {
		message = "needs --app or --url"
	} else if source.Kind == mesh.KeyAddress {
		message = "the key of app " + app + " is the client's address, so give only that"
	}
	return &mesh.FieldError{Field: "key", Message: message}
}

// avoidedBackends returns by id why the option retry keeps some requests from a backend.
func (a *Admin) avoidedBackends() map[string]string {
	if a.cfg.Server == nil { // no POP runs
		return nil
	}
	reasons := map[string]string{}
	for _, f := range a.cfg.Server.Retries().Findings(time.Now()) {
		reasons[f.Backend] = f.WithoutPaths().String()
	}
	return reasons
}

// onlyListeningApp returns the app of all backends if it has a listener of its own, and otherwise "". The
// default listener then serves nothing, so a question can only be about that app.
func onlyListeningApp(snap *mesh.Snapshot) (app string) {
	for other := range snap.Backends.Where(mesh.Existing).Apps() {
		switch service := cmp.Or(snap.SiteOf(other), snap.NamedBy[other], other); {
		case service == app && app != "":
		case app == "" && len(snap.Service(service).Listen) > 0:
			app = service
		default:
			return ""
		}
	}
	return app
}

// exclusionReason describes in one line why a backend takes no new connections: the POP or
// agent that reports it, since when and why. It returns "" if there is nothing to add to the
// exclusion.
func (a *Admin) exclusionReason(exclusion route.Exclusion, b *mesh.Backend, now time.Time) string {
	switch {
	case b == nil:
		return ""
	case exclusion == route.Asleep, exclusion == route.Starting:
		return b.StartFailure()
	case exclusion == route.Failing && b.LacksAgent():
		return mesh.NoAgent + ", which last used POP " + b.Registration.POP
	case exclusion == route.Failing && b.Registration != nil:
		return "its agent reports: " + b.Registration.Failing
	case exclusion == route.Expired && b.Registration != nil:
		return a.db.Registry().ExpiryReason(b)
	}
	switch exclusion {
	case route.Closed:
		if why := a.router.Snapshot().Closed[b.App]; why != "" {
			return "no listener serves its app: " + why
		}
		if a.listener().Omits(a.router.Snapshot(), b.App) {
			return "no listener serves its app: it has neither --listen nor --default"
		}
	case route.Unchecked:
		if b.Checks == "" {
			return "a new replica gets clients once it has passed a health check"
		}
		return "--checks " + string(b.Checks) + " needs a health check result, and no POP has one yet"
	case route.Ambiguous:
		return "another backend also passes the health check for a primary, so neither gets clients"
	case route.Full:
		if dispatch.IsCountedAtPOP(a.router.Snapshot(), b) {
			return fmt.Sprintf("at its hard limit of %d; all its connections pass POP %s, which has the latest count", b.HardLimit, b.At)
		}
	case route.Ejected:
		return a.ejectionReason(b.ID, now)
	case route.HangsUp:
		return a.router.WhyHangsUp(b.ID)
	case route.Down:
		var parts []string
		for _, s := range a.cfg.Health.Verdicts(b.ID) {
			parts = append(parts, fmt.Sprintf("%s for %s: %s", s.POP, formatAge(now.Sub(s.Since)), s.Why))
		}
		return strings.Join(parts, "; ")
	case route.PossibleLoop:
		client, _ := a.router.PossibleLoop(b.ID)
		return loopReason(client)
	}
	return ""
}

func (a *Admin) ejectionReason(id string, now time.Time) string {
	if e := a.cfg.Server.Outliers().EjectionOf(id); e != nil {
		return fmt.Sprintf("outlier for %s: %s; it returns when it passes again", formatAge(now.Sub(e.Since)), e.Why())
	}
	return fmt.Sprintf("this POP failed to connect to the backend, next try in %s", formatAge(a.router.EjectedUntil(id).Sub(now)))
}

// ejectedUntil returns the earliest time at which an ejected backend gets clients again.
func (a *Admin) ejectedUntil(id string, now time.Time) time.Time {
	e := a.cfg.Server.Outliers().EjectionOf(id)
	if e == nil {
		return a.router.EjectedUntil(id)
	}
	return now.Add(max(e.Until().Sub(now), time.Second)) // a check that hangs outlasts the estimate
}

// loopReason describes why a backend is a possible loop. client is the address from which its
// connections seem to come back.
func loopReason(client netip.Addr) string {
	return fmt.Sprintf("the backend never sends data, and nearly all its clients connect from %s, so it may be forwarding them back to this POP; if it is not, add its address to allow_backends", client)
}

// LogLoops logs each backend that becomes a possible loop, until ctx ends.
func LogLoops(ctx context.Context, router *route.Router, log zerolog.Logger) {
	every := loops.NewTicker(reports.Every)
	defer every.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-every.C:
		}
		for _, id := range router.NewLoops() {
			client, _ := router.PossibleLoop(id)
			log.Warn().Str("backend", id).Msg("possible loop, so the backend is limited to a tenth of this POP's connections: " + loopReason(client))
		}
	}
}

// formatAge formats a duration for people, rounded to seconds.
func formatAge(d time.Duration) string { return max(0, d).Round(time.Second).String() }
