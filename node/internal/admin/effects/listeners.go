package effects

import (
	"slices"
	"strings"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/internal/netx"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

// entryPoint is where clients connect to reach an app.
type entryPoint struct {
	addr      string
	name      string // that a client with TLS asks for; "" without TLS
	isDefault bool   // the default listener
}

func (p entryPoint) String() string {
	switch {
	case p.isDefault:
		return "the default listener (" + p.addr + ")"
	case p.name == "" || strings.HasPrefix(p.addr, ":"):
		return p.name + p.addr
	}
	return p.name + " (" + p.addr + ")"
}

// covers reports whether every client of q can connect to p.
func (p entryPoint) covers(q entryPoint) bool {
	_, domain, _ := strings.Cut(q.name, ".")
	hasName := p.name == q.name || q.name != "" && (p.name == "*" || p.name == "*."+domain)
	return hasName && p.isDefault == q.isDefault && (p.addr == q.addr || p.addr == ":"+netx.Port(q.addr))
}

func (p entryPoint) isPublic() bool { return !mesh.IsLoopbackListener(p.addr) }

// entryPoints returns where clients reach an app.
func (s *state) entryPoints(app string) (all []entryPoint) {
	for _, p := range s.wantedEntryPoints(app) {
		if s.ownerOf(p) == app {
			all = append(all, p)
		}
	}
	if s.outline(app).atDefault {
		all = append(all, entryPoint{addr: s.pop.Listener.Addr, isDefault: true})
	}
	return all
}

// ownerOf returns the app that gets the clients of an entry point, or "". It ignores the default listener.
func (s *state) ownerOf(p entryPoint) string {
	if owner := dispatch.ListenersOf(s.Snapshot).Find(p.addr, p.name).Service; owner != nil {
		return owner.App
	}
	return ""
}

// owners returns the app of each entry point that a service wants, except the default listener.
func (s *state) owners() map[entryPoint]string {
	owners := map[entryPoint]string{}
	for i := range s.Services {
		for _, p := range s.wantedEntryPoints(s.Services[i].App) {
			if owner := s.ownerOf(p); owner != "" {
				owners[p] = owner
			}
		}
	}
	return owners
}

// wantedEntryPoints returns the entry points of an app's service, including those that another service has taken.
func (s *state) wantedEntryPoints(app string) (all []entryPoint) {
	service := s.Service(app)
	addrs, names := service.Listen, service.SNI
	if !service.Mode.TLS() {
		names = []string{""}
	} else if service.ServePlain && service.HTTP != "" && addrs != nil {
		addrs = append(slices.Clip(addrs), dispatch.PlainAddr)
	}
	for _, name := range names {
		for _, addr := range addrs {
			all = append(all, entryPoint{addr: addr, name: name})
		}
	}
	return all
}

// without returns the entry points that none of others covers.
func without(places, others []entryPoint) []entryPoint {
	return slices.DeleteFunc(slices.Clone(places), func(p entryPoint) bool {
		return slices.ContainsFunc(others, func(o entryPoint) bool { return o.covers(p) })
	})
}

// compareListeners reports the entry points that an app loses or gains, and the apps that its clients newly reach.
func (c *comparison) compareListeners(app string) {
	old, now, was := c.before.entryPoints(app), c.after.entryPoints(app), c.before.app(app)
	if lost := without(old, now); len(lost) > 0 {
		// An app leaves the default listener as a matter of course when it gets its first service, or joins one.
		isExpected := !was.hasService && c.after.app(app).backends > 0 || c.areTakenOver(lost)
		c.say(!isExpected, "clients no longer reach %s at %s", subject(app), join(lost))
	}
	if gained := without(now, old); len(gained) > 0 {
		joinsDefault := c.after.app(app).atDefault && !was.atDefault
		leavesLoopback := old != nil && !slices.ContainsFunc(old, entryPoint.isPublic) && slices.ContainsFunc(gained, entryPoint.isPublic)
		backends, _ := c.before.count(append(c.before.appsBehind(app), app)...)
		opens := c.before.Closed[app] != "" || backends > 0 && (joinsDefault || leavesLoopback)
		if opens || !c.NamesPlaces || was.hasService {
			c.say(opens, "%s is now open at %s%s", subject(app), join(gained), c.after.remainingGuard(app)) // expose hides the note by these words
		}
	}
	isNew := was.backends == 0 || !c.before.pop.Listener.Omits(c.Before, app)
	if c.losesReplays(app) { // --default would publish it
		c.noteLostReplays(app)
	} else if isNew && !c.NamesPlaces && c.after.app(app).backends > 0 && c.after.pop.Listener.Omits(c.After, app) {
		remedy := "the default listener needs --default, or default_apps in a file"
		if app == "" { // it can have no service
			remedy = `give its backends an app, or write default_apps: [""] in a file`
		}
		c.say(false, "no listener serves %s; %s", subject(app), remedy)
	}
	reached := dispatch.Reached(c.Before, new(c.Before.Service(app)))
	for _, other := range dispatch.Reached(c.After, new(c.After.Service(app))) {
		wasClosed := c.before.Closed[other] != ""
		isOpen := now != nil && other != app && c.after.app(other).backends > 0
		if isOpen && (wasClosed || !slices.Contains(reached, other)) {
			c.say(wasClosed, "app %s is now open to the clients of the service %s", other, app)
		}
	}
}

// remainingGuard returns the end of a sentence that calls an app open, or "" if every client gets in.
func (s *state) remainingGuard(app string) string {
	denies := func(r mesh.ClientRule) bool {
		isInForce := r.Until.IsZero() || s.pop.Now.Before(r.Until)
		return !r.Allow && isInForce && (r.App == "" || r.App == app)
	}
	switch {
	case slices.ContainsFunc(s.ClientRules, denies):
		return ", unless a rule denies the client"
	case slices.ContainsFunc(s.Service(app).Routes, func(r httproute.Route) bool { return r.Has(httproute.Closes) }):
		return ", unless a route denies the request"
	}
	return ""
}

// noteStillAtDefault says that an app stays at the default listener although its service is removed.
func (c *comparison) noteStillAtDefault(app string) {
	was, now := c.before.app(app), c.after.app(app)
	if c.IsRemoval && was.hasService && !now.hasService && was.atDefault && now.atDefault && now.backends > 0 {
		c.say(false, "the default listener still serves app %s; to take it off: edgeproxy service set %s --private", app, shellescape.Quote(app))
	}
}

// areTakenOver reports whether services have all these entry points after the change.
func (c *comparison) areTakenOver(places []entryPoint) bool {
	if c.taken == nil {
		c.taken = map[entryPoint]bool{}
		for app, isChanged := range c.changed {
			for _, p := range c.after.entryPoints(app) {
				c.taken[p] = c.taken[p] || isChanged && !p.isDefault
			}
		}
	}
	return !slices.ContainsFunc(places, func(p entryPoint) bool { return !c.taken[p] })
}

// compareTLS warns if another program now ends TLS, or if the certificate may now be missing or untrusted.
func (c *comparison) compareTLS(app string) {
	switch old, now := c.Before.Service(app), c.After.Service(app); {
	case !old.Mode.TLS() || !now.Mode.TLS():
	case old.Mode != now.Mode:
		c.say(true, "app %s changes from --mode %s to %s, so its clients fail unless its backends change too", app, old.Mode, now.Mode)
	case now.Mode != mesh.TLSTerminate || old.Cert == now.Cert:
	case now.Cert == mesh.SourceSelfSigned:
		c.say(true, "app %s now has --cert %s, which no client trusts", app, now.Cert)
	case now.Cert == "":
		c.say(true, "app %s loses --cert %s, so its clients need a certificate in the cert_dir of each POP", app, old.Cert)
	}
}

// compareDomains warns if the custom domains of a site get no more certificates.
func (c *comparison) compareDomains(app string) {
	old, now := c.Before.Service(app), c.After.Service(app)
	if old.AsksForDomains() && now.OnDemandTLS == "" && now.ServesDomains() {
		c.say(true, `app %s loses --on-demand-tls, so its custom domains work only until their certificates expire, and routes `+
			`with a host do not guard them; to end them at once, remove its host "*"`, app)
	}
}

// recordKinds are the types of DNS records that lead clients somewhere. Those of one kind can replace each other.
var recordKinds = map[string]string{"A": "address", "AAAA": "address", "ALIAS": "address", "CNAME": "address", "MX": "MX", "SRV": "SRV"}

// compareRecords warns if a DNS name loses its last record of a kind.
func (c *comparison) compareRecords() {
	type use struct{ name, kind string }
	done := map[use]bool{}
	for _, r := range c.After.DNSRecords {
		done[use{r.Name, recordKinds[r.Type]}] = true
	}
	for _, r := range c.Before.DNSRecords {
		if u := (use{r.Name, recordKinds[r.Type]}); u.kind != "" && !done[u] {
			done[u] = true
			c.say(true, "the DNS name %s loses its last %s record", u.name, u.kind)
		}
	}
}
