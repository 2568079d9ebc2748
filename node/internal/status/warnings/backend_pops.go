package warnings

import (
	"fmt"
	"net/netip"
	"slices"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// strandedBackends warns of backends whose POP has left the mesh or was never in it, or whose region has no POP.
func strandedBackends(v *view) []api.Warning {
	var names []string
	var last string
	byRegion := map[geo.Region][]string{}
	for b := range mesh.CollapsedBackends(v.snap.Where(mesh.Remote)) {
		if b.Deleted || v.pops.Self.Name == "" {
			continue
		}
		if region := mesh.ReachRegion(b.Through); region != "" {
			byRegion[region] = append(byRegion[region], b.ID)
		} else if p, _ := v.pops.Get(b.Through); p.Left || !v.pops.Knows(b.Through) && !slices.Contains(v.Joining, b.Through) {
			names, last = append(names, b.ID+" (POP "+b.Through+")"), b.ID
		}
	}
	all := emptyRegions(v, byRegion)
	if names == nil {
		return all
	}
	text := "these backends are behind a POP that is not in the mesh: " + Names(names) +
		"; unless a new machine will join under that name, remove them, or give them another --pop"
	return append(all, api.Warning{Text: text, Command: "edgeproxy backend remove " + shellescape.Quote(last)})
}

// emptyRegions warns of each of these regions that has no live POP. A POP that is joining may be in any region.
func emptyRegions(v *view, backends map[geo.Region][]string) (all []api.Warning) {
	if slices.ContainsFunc(v.Joining, func(name string) bool { return name != v.Self && !v.pops.Knows(name) }) {
		return nil
	}
	const text = "region %s has no live POP, so no client reaches %s; start a POP with exactly that region, or correct --pop"
	for region, ids := range backends {
		if !slices.ContainsFunc(v.pops.Alive, func(p poplist.POP) bool { return p.Region == region }) {
			all = append(all, api.Warning{Subject: mesh.ReachOfRegion(region), Text: fmt.Sprintf(text, region, Names(ids)), Command: "edgeproxy pop list"})
		}
	}
	return all
}

// backendsWithoutPOP warns of backends at a loopback address or a socket, which means another machine on each POP.
// For a directory that is intended. If regions have their own networks, it also warns of private addresses.
func backendsWithoutPOP(v *view) (all []api.Warning) {
	var ids []string
	for b := range mesh.CollapsedBackends(v.snap.Where(localWithoutPOP)) {
		if len(v.pops.Alive) > 0 && !v.POP.AllowsBackend(b.Addr.Addr()) {
			ids = append(ids, b.ID)
		}
	}
	isInOtherRegion := func(p poplist.POP) bool { return p.Region != v.pops.Self.Region }
	if hasPrivateNetworks(v.snap) && slices.ContainsFunc(v.pops.Peers, isInOtherRegion) {
		all = privateWithoutPOP(v)
	}
	if ids == nil {
		return all
	}
	text := "a backend has no --pop, so each POP connects to its own machine for a loopback address; set the POP that reaches " + Names(ids)
	return append(all, api.Warning{Text: text, Command: "edgeproxy backend set " + shellescape.Quote(ids[0]) + " --pop " + v.Self})
}

func isServerWithoutPOP(b *mesh.Backend) bool { return b.At == "" && b.Files == "" && !b.Deleted }

var (
	localWithoutPOP = mesh.NewCondition(func(b *mesh.Backend) bool {
		return isServerWithoutPOP(b) && (b.Addr.Addr().IsLoopback() || b.Transport.IsSocket())
	})
	mayNeedRegion    = mesh.NewCondition(func(b *mesh.Backend) bool { return isServerWithoutPOP(b) && b.Addr.Addr().IsPrivate() })
	inPrivateNetwork = mesh.NewCondition(func(b *mesh.Backend) bool { return mesh.ReachIsRegion(b.At) && !b.Deleted })
)

// hasPrivateNetworks reports whether only the POPs of a region reach some backend.
func hasPrivateNetworks(snap *mesh.Snapshot) bool {
	return mesh.Any(snap.Where(inPrivateNetwork), func(*mesh.Backend) bool { return true })
}

// needsRegion reports whether all POPs connect to a private address that may mean another server in each region.
func needsRegion(b *mesh.Backend, isShared func(netip.Addr) bool) bool {
	return isServerWithoutPOP(b) && !b.Expired && b.Addr.Addr().IsPrivate() && !isShared(b.Addr.Addr())
}

const forgottenRegion = "a private address and no --pop, so a POP of another region may reach another app there"

func setRegionCommand(id string, region geo.Region) string {
	return "edgeproxy backend set " + shellescape.Quote(id) + " --pop " + mesh.ReachOfRegion(region)
}

func privateWithoutPOP(v *view) (all []api.Warning) {
	var static, registered []string
	var command string
	for b := range mesh.CollapsedBackends(v.snap.Where(mayNeedRegion)) {
		switch {
		case !needsRegion(b, v.POP.IsShared):
		case b.Registration != nil: // the restart of its agent would undo the command
			registered = append(registered, b.ID)
		default:
			static, command = append(static, b.ID), setRegionCommand(b.ID, b.Region)
		}
	}
	const text = "these backends have " + forgottenRegion + ": "
	if static != nil {
		all = append(all, api.Warning{Subject: "private addresses", Text: text + Names(static) + "; give them --pop region:CODE", Command: command})
	}
	if registered != nil {
		all = append(all, api.Warning{Subject: "private addresses of agents", Text: text + Names(registered) + "; restart their agents with --private"})
	}
	return all
}

// RegionAdvice returns the warning of a forgotten region for a static backend of a mesh with several regions. isShared is POP.IsShared.
func RegionAdvice(snap *mesh.Snapshot, id string, isShared func(netip.Addr) bool) []string {
	if b, ok := mesh.SampleBackend(snap, id); ok && b.Registration == nil && needsRegion(b, isShared) && hasPrivateNetworks(snap) {
		return []string{"this backend has " + forgottenRegion + "; run: " + setRegionCommand(id, b.Region)}
	}
	return nil
}
