package listeners

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/netx"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy"
)

// restartTime is how long the address for HTTP must be free after another program had it. Otherwise
// the POP would take it while that program restarts.
const restartTime = 5 * time.Second

// HTTPServer serves the connections at the address for plain HTTP.
type HTTPServer interface {
	proxy.Handler
	// SetListening is called with whether the address is open.
	SetListening(open bool)
}

// planHTTPLocked adds the address for plain HTTP to the plan if a service with TLS speaks HTTP or has an
// ordered certificate. Services, the POP's other listeners and backends come first.
func (l *Listeners) planHTTPLocked(snap *mesh.Snapshot) {
	addr := l.cfg.HTTPAddr
	if addr == "" || !slices.ContainsFunc(snap.Services, needsPlainHTTP) {
		return
	}
	// An operator who gives the address to a listener of this POP needs no warning.
	for own := range l.reserved {
		if netx.AddrsOverlap(own, addr) {
			return
		}
	}
	if slices.ContainsFunc(l.plan, func(p plannedListener) bool { return netx.AddrsOverlap(p.addr, addr) }) {
		return
	}
	if b := l.backendAtHTTP; b != nil {
		l.planFaults.addHTTP(addr, "the address belongs to backend "+b.ID)
		return
	}
	l.plan = append(l.plan, plannedListener{addr: addr, http: true})
}

// addUnservedPlainLocked adds a fault for each service that should be served at the address for plain HTTP,
// which is not open.
func (l *Listeners) addUnservedPlainLocked(snap *mesh.Snapshot, faults *faultList) {
	for _, s := range snap.Services {
		if s.ServePlain && s.HTTP != "" && needsPlainHTTP(s) {
			faults.add(s.App, cmp.Or(l.cfg.HTTPAddr, "http_addr"), "plain HTTP is not served: http_addr is off, or its address is taken")
		}
	}
}

func needsPlainHTTP(s mesh.Service) bool {
	return (s.Cert == mesh.SourceACME || s.HTTP != "") && s.Mode == mesh.TLSTerminate && len(s.Listen) > 0
}

// localBackendAtHTTP returns a backend on this machine that could not listen if the POP listened for HTTP,
// or nil. It does not matter whether the backend is up.
func (l *Listeners) localBackendAtHTTP(snap *mesh.Snapshot) *mesh.Backend {
	addr := l.cfg.HTTPAddr
	port, _ := strconv.Atoi(netx.Port(addr)) // package config has checked it
	hasPort := func(b *mesh.Backend) bool {
		return port != 0 && int(b.Addr.Port()) == port && !b.Deleted && b.Through == ""
	}
	all := l.atHTTPPort.Of(snap.Backends, hasPort)
	if all.Len() == 0 {
		return nil
	}
	for b := range all.Where(atLoopback).All() {
		if overlaps(b, addr) {
			return b
		}
	}
	for _, ip := range slices.SortedFunc(maps.Keys(localAddrs()), netip.Addr.Compare) {
		for b := range all.AtIP(ip) {
			if overlaps(b, addr) {
				return b
			}
		}
	}
	return nil
}

var atLoopback = mesh.NewCondition(func(b *mesh.Backend) bool { return b.Addr.Addr().IsLoopback() })

func overlaps(b *mesh.Backend, addr string) bool {
	ip := b.Addr.Addr().Unmap().WithZone("")
	return netx.AddrsOverlap(netip.AddrPortFrom(ip, b.Addr.Port()).String(), addr)
}

// localAddrs returns the addresses of this machine, or none if they cannot be read.
func localAddrs() map[netip.Addr]bool {
	all, _ := net.InterfaceAddrs()
	local := make(map[netip.Addr]bool, len(all))
	for _, a := range all {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			local[p.Addr().Unmap()] = true
		}
	}
	return local
}

// listenLocked opens a planned address. The one for HTTP counts as in use until it has been free for
// restartTime.
func (l *Listeners) listenLocked(p plannedListener) (*net.TCPListener, error) {
	if l.cfg.FreePorts {
		return proxy.Listen(l.serveCtx, "127.0.0.1:0")
	}
	ln, err := proxy.Listen(l.serveCtx, p.addr)
	switch {
	case !p.http:
	case errors.Is(err, syscall.EADDRINUSE):
		l.httpInUseAt = time.Now()
	case err == nil && time.Since(l.httpInUseAt) < restartTime:
		ln.Close()
		return nil, syscall.EADDRINUSE
	}
	return ln, err
}

// addHTTP adds the fault that the POP does not listen for plain HTTP. It belongs to no service, since
// all of them are still served.
func (f *faultList) addHTTP(addr, cause string) {
	f.add("", "", fmt.Sprintf("no redirect to HTTPS at %s: %s; if you need no redirect, set http_addr to off", addr, cause))
}
