package tunnels

import (
	"net/netip"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/shellword"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/poplist"
	"github.com/edgeproxy/edgeproxy/node/internal/warnings"
)

// Warnings returns warnings about backends that only one POP reaches: rows without the name of that POP,
// POPs that are gone, and POPs of a version that does not support such rows.
func (t *Tunnels) Warnings() []api.Warning {
	snap, list := t.router.Snapshot(), t.mesh.POPs()
	return append(findStranded(snap, list), findProblems(snap, list.Alive, t.loopGuard.Allows)...)
}

// findStranded returns a warning about backends whose POP has left the mesh, or was never in it.
func findStranded(snap *mesh.Snapshot, list *poplist.List) []api.Warning {
	var names []string
	var last string
	for i := range snap.Backends {
		if b := &snap.Backends[i]; b.Through != "" && !b.Deleted && list.Self.Name != "" {
			if p, _ := list.Get(b.Through); p.Left || !list.Knows(b.Through) {
				names, last = append(names, b.ID+" (POP "+b.Through+")"), b.ID
			}
		}
	}
	if names == nil {
		return nil
	}
	text := "these backends are behind a POP that is not in the mesh: " + warnings.Names(names) + "; remove them, or give them another --pop"
	return []api.Warning{{Help: "backend-of-a-lost-pop", Text: text, Command: "edgeproxy backend remove " + shellword.Quote(last)}}
}

func findProblems(snap *mesh.Snapshot, alive []poplist.POP, allowed func(netip.Addr) bool) (all []api.Warning) {
	through := false
	var unclear []string // backends at a loopback address whose rows name no POP
	for i := range snap.Backends {
		b := &snap.Backends[i]
		through = through || b.At != ""
		if b.At == "" && b.Addr.Addr().IsLoopback() && len(alive) > 0 && !b.Deleted && !allowed(b.Addr.Addr()) {
			unclear = append(unclear, b.ID)
		}
	}
	if len(unclear) > 0 {
		all = append(all, api.Warning{
			Help:    "backend-without-pop",
			Text:    "a backend has no --pop, so each POP connects to its own machine for a loopback address; set the POP that reaches " + warnings.Names(unclear),
			Command: "edgeproxy backend set " + shellword.Quote(unclear[0]) + " --pop " + snap.Self.Node,
		})
	}
	var old []string
	for _, p := range alive {
		if !p.Can(poplist.Tunnels) {
			old = append(old, p.Name)
		}
	}
	if through && len(old) > 0 {
		all = append(all, api.Warning{Help: "pop-too-old", Text: "POP " + strings.Join(old, ", ") + " is too old to reach backends through another POP, and connects to its own machine instead; upgrade it"})
	}
	return all
}
