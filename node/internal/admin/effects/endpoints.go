package effects

import (
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
)

// risks are the ends of sentences about an app with one kind of backend.
type risks struct {
	backends                   *mesh.Condition
	withoutHTTP, withoutBuffer string
}

var withPHP = mesh.NewCondition(func(b *mesh.Backend) bool { return b.RunsPHP() && !b.Deleted })

var endpointRisks = []risks{
	{
		mesh.NewCondition(func(b *mesh.Backend) bool { return b.Transport.IsSocket() && !b.Deleted }),
		"has a Unix socket, so its server takes every TCP client for the POP's local user; make sure that it asks for a password (in PostgreSQL, not peer or trust)",
		"has a Unix socket, which cannot be reset, so its server may take a cut upload for complete",
	},
	{
		withPHP,
		"has a backend with --php, which takes no TCP clients; it needs a service with --website or --http",
		"has a backend with --php, which may take a cut upload for complete, and refuses one without a length",
	},
}

// endpointMistakes returns what does not work as expected with the Unix sockets, the TLS and the PHP of backends.
func (s *state) endpointMistakes() (all []mistake) {
	for _, kind := range endpointRisks {
		for _, app := range slices.Compact(slices.Sorted(s.Apps(kind.backends))) {
			if risk := s.riskOf(app, kind); risk != "" {
				all = append(all, mistake{text: subject(app) + " " + risk})
			}
		}
	}
	for _, p := range s.Problems {
		if p.Table == "backends" && p.Part { // see CheckTLS and CheckAddress of mesh.Backend
			all = append(all, mistake{text: "backend " + p.ID + ": " + p.Message})
		}
	}
	return all
}

// riskOf returns what the services that lead to an app risk at a kind of backend, or "".
func (s *state) riskOf(app string, kind risks) string {
	for _, name := range append(dispatch.Senders(s.Snapshot, app), app) {
		site := s.Service(name)
		for _, w := range dispatch.All(s.Snapshot, &site) {
			switch {
			case len(s.entryPoints(name)) == 0 || !slices.Contains(w.Open(), app):
			case site.HTTP == "":
				return kind.withoutHTTP
			case w.Target.HTTP != mesh.H2C && !w.Options().Buffer:
				return kind.withoutBuffer + "; give the service " + w.FirstTarget() + " --buffer"
			}
		}
	}
	return ""
}

// seesOnlyLoopback reports whether every connection of a backend comes from a loopback address, without a PROXY header.
func seesOnlyLoopback(b *mesh.Backend) bool {
	return b.IsOnLoopback() && b.ProxyOut == mesh.ProxyOff && b.Transport.IsPlainTCP() && !b.IsDirectory()
}

// hidesClients reports whether an app has a TCP service whose clients look local to one of its backends.
func (s *state) hidesClients(app string) bool {
	service := s.Service(app)
	isTCP := s.app(app).hasService && service.HTTP == "" && len(s.entryPoints(app)) > 0
	return isTCP && slices.ContainsFunc(service.ServingApps(), func(name string) bool { return s.app(name).hasLoopbackBackend })
}

// noteHiddenClients adds a note when the clients of a service begin to look local.
func (c *comparison) noteHiddenClients(app string) {
	if c.after.hidesClients(app) && !c.before.hidesClients(app) {
		c.say(false, "a loopback backend sees all clients of %s as local, and may trust them; "+
			"if it does, turn that trust off, or use --proxy-protocol if the server supports it", subject(app))
	}
}
