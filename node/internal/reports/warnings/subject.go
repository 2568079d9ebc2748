package warnings

import (
	"cmp"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// Subject returns what people see as the subject of a warning: an app, "POP ams", or else its kind with its own subject.
// It is the same at all POPs, and for the effect and the causes of an outage, whichever of them has a warning.
func Subject(w api.Warning, snap *mesh.Snapshot) string {
	subject := strings.TrimSpace(w.Help + " " + w.Subject)
	if name := SilentPOP(w); name != "" {
		subject = "POP " + name
	} else if w.App != "" {
		subject = cmp.Or(snap.NamedBy[w.App], w.App)
	}
	return clip(strings.ToValidUTF8(subject, "?"), maxName)
}

// SilentPOP returns the name of the POP if a warning says that it does not answer, or else "".
func SilentPOP(w api.Warning) string {
	if w.Help != "pop-does-not-answer" || w.POP != "" { // the local kind with this ID is about the cache
		return ""
	}
	return w.Subject
}
