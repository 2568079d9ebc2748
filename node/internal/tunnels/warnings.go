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
// and POPs of a version that does not support such rows.
func (t *Tunnels) Warnings() []api.Warning {
	return findProblems(t.router.Snapshot(), t.mesh.POPs().Alive, t.loopGuard.Allows)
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
			Text:    "each POP connects to its own machine for a loopback address; say which POP reaches " + warnings.Names(unclear),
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
		all = append(all, api.Warning{Text: "too old to reach backends through another POP, so they connect to their own machine instead: " + strings.Join(old, ", ") + "; upgrade them"})
	}
	return all
}
