package node

import (
	"fmt"
	"net/netip"
	"slices"
	"sync/atomic"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/internal/netx"
)

// namedAddr is an IP address that a setting names.
type namedAddr struct {
	setting  string
	addr     netip.Addr
	wasLocal atomic.Bool // behind 1:1 NAT it never is
}

// namedAddrs returns the addresses at which the settings expect clients and other POPs.
func namedAddrs(cfg *config.Config) (all []*namedAddr) {
	add := func(setting string, addr netip.Addr) {
		if addr.IsGlobalUnicast() && !slices.Contains(cfg.Anycast, addr) { // an anycast address may come and go
			all = append(all, &namedAddr{setting: setting, addr: addr.Unmap()})
		}
	}
	addListener := func(setting, hostPort string) {
		at, _ := netip.ParseAddrPort(hostPort) // the zero value if the host is no IP address
		add(setting, at.Addr())
	}
	add("advertise_addr", cfg.AdvertiseAddr)
	for _, addr := range cfg.PublicAddrs {
		add("public_addr", addr)
	}
	addListener("listen_addr", cfg.Listen)
	addListener("gossip_addr", cfg.GossipAddr)
	addListener("sync_addr", cfg.SyncAddr)
	return all
}

// lostAddrs describes the addresses that the machine had at an earlier call, and no longer has. A public address
// counts only in a public zone, because init also writes one that nothing uses.
func lostAddrs(all []*namedAddr, inPublicZone bool) (lost []string) {
	for _, a := range all {
		isInUse := a.setting != "public_addr" || inPublicZone
		if netx.HostHas(a.addr) {
			a.wasLocal.Store(true)
		} else if isInUse && a.wasLocal.Load() {
			lost = append(lost, fmt.Sprintf("%s (%s)", a.setting, a.addr))
		}
	}
	return lost
}
