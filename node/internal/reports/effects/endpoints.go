package effects

import (
	"maps"
	"slices"

	"github.com/edgeproxy/edgeproxy/internal/ways"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// endpointMistakes returns what does not work as expected with the Unix sockets and the TLS of backends.
func (s *state) endpointMistakes() (all []mistake) {
	hasSocket := map[string]bool{}
	for b := range s.All() {
		if b.Transport.IsSocket() && !b.Deleted {
			hasSocket[b.App] = true
		}
	}
	for _, app := range slices.Sorted(maps.Keys(hasSocket)) {
		if risk := s.socketRisk(app); risk != "" {
			all = append(all, mistake{text: subject(app) + " has a Unix socket, " + risk})
		}
	}
	for _, p := range s.Problems {
		if p.Table == "backends" && p.Part { // see mesh.Backend.CheckTLS
			all = append(all, mistake{text: "backend " + p.ID + ": " + p.Message})
		}
	}
	return all
}

// socketRisk returns what the services that lead to an app risk at a Unix socket, or "".
func (s *state) socketRisk(app string) string {
	for _, name := range append(ways.Senders(s.Snapshot, app), app) {
		site := s.Service(name)
		for _, w := range ways.All(s.Snapshot, &site) {
			switch {
			case len(s.places(name)) == 0 || !slices.Contains(w.Open(), app):
			case site.HTTP == "":
				return "so its server takes every TCP client for the POP's local user; make sure that it asks for a password (in PostgreSQL, not peer or trust)"
			case w.Target.HTTP != mesh.H2C && !ways.Options(w.Site, w.Target).Buffer:
				return "which cannot be reset, so its server may take a cut upload for complete; give the service " + w.Target.App + " --buffer"
			}
		}
	}
	return ""
}
