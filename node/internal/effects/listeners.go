package effects

import (
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/listenaddr"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/warnings"
)

// place is where clients connect to reach an app.
type place struct {
	addr      string
	name      string // that a client with TLS asks for; "" without TLS
	isDefault bool   // the default listener
}

func (p place) String() string {
	switch {
	case p.isDefault:
		return "the default listener (" + p.addr + ")"
	case p.name == "" || strings.HasPrefix(p.addr, ":"):
		return p.name + p.addr
	}
	return p.name + " (" + p.addr + ")"
}

// covers reports whether every client of q can connect to p.
func (p place) covers(q place) bool {
	_, domain, _ := strings.Cut(q.name, ".")
	hasName := p.name == q.name || q.name != "" && (p.name == "*" || p.name == "*."+domain)
	return hasName && p.isDefault == q.isDefault && (p.addr == q.addr || p.addr == ":"+listenaddr.Port(q.addr))
}

func (p place) isPublic() bool { return !warnings.IsLoopback(p.addr) }

// places returns where clients reach an app.
func (s *state) places(app string) (all []place) {
	service := s.Service(app)
	addrs, names := service.Listen, service.SNI
	if !service.Mode.TLS() {
		names = []string{""}
	} else if service.ServePlain && service.HTTP != "" && addrs != nil {
		addrs = append(slices.Clip(addrs), ":80")
	}
	for _, name := range names {
		for _, addr := range addrs {
			all = append(all, place{addr: addr, name: name})
		}
	}
	if s.apps[app].atDefault {
		all = append(all, place{addr: s.pop.Listener.Addr, isDefault: true})
	}
	return all
}

// without returns the places that none of others covers.
func without(places, others []place) []place {
	return slices.DeleteFunc(slices.Clone(places), func(p place) bool { return slices.ContainsFunc(others, func(o place) bool { return o.covers(p) }) })
}

// compareListeners reports the places that an app loses or gains, and the apps that its clients newly reach.
func (c *comparison) compareListeners(app string) {
	old, now, was := c.before.places(app), c.after.places(app), c.before.apps[app]
	if lost := without(old, now); len(lost) > 0 {
		// An app leaves the default listener as a matter of course when it gets its first service, or joins one.
		isExpected := !was.hasService && c.after.apps[app].backends > 0 || c.areTakenOver(lost)
		c.say(!isExpected, "clients no longer reach %s at %s", subject(app), join(lost))
	}
	if gained := without(now, old); len(gained) > 0 {
		joinsDefault := c.after.apps[app].atDefault && !was.atDefault
		leavesLoopback := old != nil && !slices.ContainsFunc(old, place.isPublic) && slices.ContainsFunc(gained, place.isPublic)
		backends, _ := c.before.count(append(c.before.appsBehind(app), app)...)
		opens := c.before.Closed[app] != "" || backends > 0 && (joinsDefault || leavesLoopback)
		if opens || !c.NamesPlaces || was.hasService {
			c.say(opens, "%s is now open at %s", subject(app), join(gained))
		}
	}
	reached := c.before.appsBehind(app)
	for _, other := range c.after.appsBehind(app) {
		wasClosed := c.before.Closed[other] != ""
		if now != nil && other != app && c.after.apps[other].backends > 0 && c.after.Closed[other] == "" && (wasClosed || !slices.Contains(reached, other)) {
			c.say(wasClosed, "app %s is now open to the clients of the service %s", other, app)
		}
	}
}

// areTakenOver reports whether services have all these places after the change.
func (c *comparison) areTakenOver(places []place) bool {
	for app, isChanged := range c.changed {
		if isChanged && len(c.after.Service(app).Listen) > 0 {
			taken := c.after.places(app)
			places = slices.DeleteFunc(slices.Clone(places), func(p place) bool { return !p.isDefault && slices.Contains(taken, p) })
		}
	}
	return len(places) == 0
}

// compareRules reports the client rules that begin or end.
func (c *comparison) compareRules() {
	old, now := c.before.rules(), c.after.rules()
	for _, r := range c.before.ClientRules {
		if key := ruleOf(r); old[key] && !now[key] {
			if !r.Allow && r.Clients.Country == "" && r.Clients.Network.Bits() <= 0 {
				c.say(true, "the rule that %s is gone, so that is open to all clients that no other rule denies", key)
			} else {
				c.say(false, "the rule that %s is gone", key)
			}
		}
	}
	for _, r := range c.after.ClientRules {
		if key := ruleOf(r); now[key] && !old[key] {
			c.say(false, "a rule now %s", key)
		}
	}
}

// rules returns the client rules that are in force, as ruleOf describes them.
func (s *state) rules() map[string]bool {
	all := map[string]bool{}
	for _, r := range s.ClientRules {
		if r.Until.IsZero() || s.pop.Now.Before(r.Until) {
			all[ruleOf(r)] = true
		}
	}
	return all
}

// ruleOf returns a text such as "denies BR at app web".
func ruleOf(r mesh.ClientRule) string {
	verb, where := "denies ", " at every app"
	if r.Allow {
		verb = "allows "
	}
	if r.App != "" {
		where = " at app " + r.App
	}
	return verb + r.Clients.String() + where
}
