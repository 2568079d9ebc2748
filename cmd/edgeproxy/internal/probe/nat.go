package probe

import (
	"context"
	"slices"

	"github.com/edgeproxy/edgeproxy/api"
)

// isBehindNAT reports whether NAT is between this machine and a POP. The POP that is asked is on this side.
func (m *prober) isBehindNAT(p api.POPInfo) bool { return p.BehindNAT && p.Node != m.pops[0].Node }

// excuseNAT removes the failed connects to POPs that have turned out to be behind NAT in the meantime. A POP
// learns that some seconds after its start.
func (m *prober) excuseNAT(ctx context.Context, rows []Result) {
	if !slices.ContainsFunc(rows, func(r Result) bool { return r.Failed == "connect" }) {
		return
	}
	pops, err := m.client.POPs(ctx)
	if err != nil {
		return // the failures stand
	}
	for i := range rows {
		r := &rows[i]
		if r.Failed == "connect" && slices.ContainsFunc(pops, func(p api.POPInfo) bool { return p.Node == r.POP && m.isBehindNAT(p) }) {
			r.Failed, r.Error, r.BehindNAT = "", "", true
		}
	}
}
