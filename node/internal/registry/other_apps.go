package registry

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// This file keeps a token for one app from publishing the server of another app. Only a request from that server's own
// machine may register it, so one server can still serve two apps.
//
// Each registration and heartbeat is judged, because the other backend may come later, or its name may resolve later.
// A refused heartbeat lets the backend expire.

// ErrOtherApp is wrapped by the error for an endpoint that a token for one app must not register. That error also wraps
// api.ErrConflict, or Config.Write would report it as a failure of the database.
var ErrOtherApp = errors.New("a backend of another app has this address too")

// CheckHeartbeat returns an error that wraps ErrOtherApp if a token for one app must not keep a backend registered.
// from is the source of the request, as ip:port.
func (r *Registry) CheckHeartbeat(id, from string) error {
	b, ok := r.router.Snapshot().Backend(id)
	if !ok || b.Registration == nil {
		return nil // Heartbeat reports that
	}
	return r.checkOtherApps(b, newAgentHost(from))
}

// checkOtherApps returns an error if another app has the server of b, and the agent is not on its machine. The error does
// not name that app, which is no concern of the token's holder.
func (r *Registry) checkOtherApps(b *mesh.Backend, agent agentHost) error {
	snap := r.router.Snapshot()
	for other := range snap.Backends.Lookup(byAddrPort, addrPortKey(b)) {
		if other.App == b.App || other.Expired || areApart(b, other) {
			continue
		}
		// At another POP, a loopback or container address is that of another machine.
		isReachedHere := b.At == r.cfg.Self || other.At == "" || mesh.Reaches(other.At, r.cfg.Self, snap.Self.Region)
		if !agent.isOnMachineOf(b.Addr.Addr(), isReachedHere) {
			return fmt.Errorf("%w: this token is only for the app %s, and cannot register %s from %s: %w; "+
				"send the request from that server's own machine, or use a token without --app", api.ErrConflict, b.App, b.Addr, agent.addr, ErrOtherApp)
		}
	}
	return nil
}

// byAddrPort also has the static backends, and those whose names this POP has resolved.
var byAddrPort = mesh.NewIndex(addrPortKey)

func addrPortKey(b *mesh.Backend) string {
	if b.Deleted || !b.Addr.IsValid() {
		return ""
	}
	return netip.AddrPortFrom(b.Addr.Addr().WithZone(""), b.Addr.Port()).String()
}

// areApart reports whether two backends with the same private address name two POPs, or two regions. Otherwise one POP
// may connect to both, and then reaches the same server.
func areApart(a, b *mesh.Backend) bool {
	isPrivate := a.Addr.Addr().IsPrivate() || a.Addr.Addr().IsLoopback()
	haveTwoPlaces := a.At != "" && b.At != "" && a.At != b.At
	return isPrivate && haveTwoPlaces && mesh.ReachIsRegion(a.At) == mesh.ReachIsRegion(b.At)
}

// isOnMachineOf reports whether the agent is on the machine of a server. isReachedHere says whether the server's address
// means what it does at this POP. Unlike for isBeside, a network that several machines share is not enough.
func (a agentHost) isOnMachineOf(server netip.Addr, isReachedHere bool) bool {
	source, server := a.addr.WithZone(""), server.WithZone("")
	isTheServer := source == server && !source.IsLoopback()
	if !isReachedHere { // a container of this machine can have the same address as the far one
		return isTheServer && !slices.ContainsFunc(a.containerNetworks(), func(n netip.Prefix) bool { return n.Contains(server) })
	}
	if isTheServer {
		return true
	}
	isOwn := func(addr netip.Addr) bool {
		return addr.IsLoopback() || slices.ContainsFunc(a.popNetworks(), func(n netip.Prefix) bool { return n.Addr() == addr })
	}
	if isOwn(source) && isOwn(server) {
		return true
	}
	return slices.ContainsFunc(a.containerNetworks(), func(n netip.Prefix) bool {
		return n.Contains(server) && (n.Contains(source) || isOwn(source))
	})
}

// containerBridge matches the names that Docker, Podman, CNI, LXC and Incus give to the bridges of their networks.
var containerBridge = regexp.MustCompile(`^(br-[0-9a-f]{12}|(docker|podman|cni-podman|cni|lxcbr|lxdbr|incusbr)\d+)$`)

// containerNetworks returns the networks of this machine's containers.
func containerNetworks() (networks []netip.Prefix) {
	links, _ := net.Interfaces() // none after an error
	for _, link := range links {
		if containerBridge.MatchString(link.Name) {
			addrs, _ := link.Addrs()
			networks = append(networks, parseNetworks(addrs)...)
		}
	}
	return networks
}
