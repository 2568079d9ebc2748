package warnings

import (
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
)

// Subject returns what people see as the subject of a warning: an app, "POP ams", or else its kind with its own subject.
// It is the same at all POPs, and for the effect and the causes of an outage, whichever of them has a warning.
func Subject(w api.Warning, snap *mesh.Snapshot) string {
	subject := strings.TrimSpace(w.Help + " " + w.Subject)
	if name := SilentPOP(w); name != "" {
		subject = "POP " + name
	} else if w.Help == "clients-fail" && w.Severity == risk { // it lasts up to a day, and would hide a new risk of the app
		subject = w.App + " (" + w.Help + ")"
	} else if w.App != "" {
		subject = appSubject(w, snap)
	}
	return clip(strings.ToValidUTF8(subject, "?"), maxName)
}

// appSubject keeps apart what can last for weeks while clients are served: a fallback, a canary for testers, and a risk
// of another kind. It would otherwise hide a new warning about the app.
func appSubject(w api.Warning, snap *mesh.Snapshot) string {
	isAboutOutage := isAboutServing(w) && !kinds[kindIndex(w)].warnsAhead
	if !isAboutOutage && w.Severity != outage {
		return w.App + " (" + w.Help + ")"
	}
	s := snap.Service(snap.NamedBy[w.App])
	if hasRegularClients := s.Fallback != w.App && !dispatch.OnlyByRule(&s, w.App); s.App != "" && hasRegularClients {
		return s.App
	}
	return w.App
}

// SilentPOP returns the name of the POP if a warning says that it does not answer, or else "".
func SilentPOP(w api.Warning) string {
	if w.Help != "pop-does-not-answer" || w.POP != "" { // the local kind with this ID is about the cache
		return ""
	}
	return w.Subject
}
