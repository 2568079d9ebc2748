package dns

import (
	"fmt"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/internal/netx"
)

// Warnings returns which POPs the public zones leave out and why, and which private addresses they give out.
func (s *Server) Warnings() (all []api.Warning) {
	if s == nil || !s.hasPublicZones() {
		return nil
	}
	public := s.public.Load()
	add := func(command, format string, args ...any) {
		text := fmt.Sprintf(format, args...)
		subject, _, _ := strings.Cut(text, ": ")
		all = append(all, api.Warning{Subject: subject, Text: "public DNS " + text, Command: command})
	}
	if len(public.addrs[0])+len(public.addrs[1]) == 0 {
		add("", "leaves out all POPs, because none has a public address: set public_addr")
	}
	anyReady := public.anyServes("")
	for i, view := range public.views {
		for _, p := range view.POPs {
			addr := public.addrs[i][p.Node]
			if netx.IsPrivate(addr) {
				add("", "answers with the private address %s of POP %s: set its public_addr to the address that clients reach", addr, p.Node)
			}
			switch {
			case !anyReady, p.State == steering.Starting:
			case len(public.lostBy[addr]) >= minWitnesses:
				add("", "leaves out %s of POP %s: %s cannot reach this address on TCP port 53; check the POP's network and firewall", addr, p.Node, strings.Join(public.lostBy[addr], " and "))
			case p.Silent && !public.serves(p, ""):
				add("edgeproxy pop list", "leaves out POP %s: it does not answer", p.Node)
			case p.State != steering.Ready:
				add("edgeproxy pop list", "leaves out POP %s: its state is %s", p.Node, p.State)
			}
		}
	}
	for _, f := range s.parts.Router.Snapshot().Faults {
		_, v4 := public.addrs[0][f.POP]
		_, v6 := public.addrs[1][f.POP]
		if (v4 || v6) && f.App != "" && public.anyServes(f.App) {
			add("edgeproxy backend list", "leaves out POP %s for %s: %s", f.POP, f.App, f.Error)
		}
	}
	return all
}
