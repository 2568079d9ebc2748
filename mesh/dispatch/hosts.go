package dispatch

import (
	"cmp"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/sni"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// PlainAddr is the usual address at which services with TLS redirect or serve plain HTTP.
const PlainAddr = ":80"

// Listeners finds the service for an address and a host. It is immutable.
type Listeners struct {
	addrs  map[string][]string          // by port
	hosts  map[string]*sni.Table[Match] // by address
	secure *sni.Table[Match]            // the services with TLS of all addresses
}

// Match is the service that takes a host. The zero value means that there is none.
type Match struct {
	Service *mesh.Service
	Addr    string // one of Service.Listen
	name    string // one of Service.SNI; "" without TLS
}

// NewListeners returns the listeners of services. If two want the same address or name, the first one gets it.
func NewListeners(services []mesh.Service) *Listeners {
	l := &Listeners{addrs: map[string][]string{}, hosts: map[string]*sni.Table[Match]{}}
	byAddr := map[string][]sni.Entry[Match]{}
	var secure []sni.Entry[Match]
	for i := range services {
		s := &services[i]
		for _, addr := range s.Listen {
			earlier, own := byAddr[addr], entriesOf(s, addr)
			shares := earlier != nil && s.Mode.TLS() && earlier[0].Value.Service.Mode.TLS()
			if shares || l.claim(addr) {
				byAddr[addr] = append(earlier, own...)
			}
			if s.Mode.TLS() {
				secure = append(secure, own...)
			}
		}
	}
	for addr, entries := range byAddr {
		l.hosts[addr] = sni.NewTable(entries)
	}
	l.secure = sni.NewTable(secure)
	return l
}

// ListenersOf is NewListeners for a snapshot. Its callers share the result until a service changes.
func ListenersOf(snap *mesh.Snapshot) *Listeners { return listeners.Of(snap) }

var listeners = mesh.NewDerived(func(snap *mesh.Snapshot) *Listeners { return NewListeners(snap.Services) })

func entriesOf(s *mesh.Service, addr string) (all []sni.Entry[Match]) {
	if !s.Mode.TLS() {
		return []sni.Entry[Match]{{Pattern: "*", Value: Match{s, addr, ""}}}
	}
	for _, name := range s.SNI {
		all = append(all, sni.Entry[Match]{Pattern: name, Value: Match{s, addr, name}})
	}
	return all
}

// claim adds an address. It returns false if the address overlaps with an earlier one.
func (l *Listeners) claim(addr string) bool {
	port := portOf(addr)
	overlaps := func(other string) bool { return other == addr || other == ":"+port || addr == ":"+port }
	if slices.ContainsFunc(l.addrs[port], overlaps) {
		return false
	}
	l.addrs[port] = append(l.addrs[port], addr)
	return true
}

func portOf(addr string) string { return addr[strings.LastIndexByte(addr, ':')+1:] }

// Find returns the service for a host at a listen address, or at PlainAddr. host is in lower case.
func (l *Listeners) Find(addr, host string) Match {
	table := l.hosts[addr]
	if table == nil && addr == PlainAddr {
		table = l.secure
	}
	m, _ := table.Lookup(host)
	return m
}

// atPort returns the service for a host at each address with this port, the most exact match first.
func (l *Listeners) atPort(port, host string) (all []Match) {
	for _, addr := range l.addrs[port] {
		if m := l.Find(addr, host); m.Service != nil {
			all = append(all, m)
		}
	}
	slices.SortStableFunc(all, func(a, b Match) int { return b.exactness() - a.exactness() })
	return all
}

// ForURL returns the services that get a URL or redirect it to HTTPS, the likeliest first. There are several if
// the URL has a name, and addresses share its port.
func (l *Listeners) ForURL(u *url.URL) []Match {
	host, port := Host(u), cmp.Or(u.Port(), map[string]string{"https": "443", "http": "80"}[u.Scheme])
	all, addr := l.atPort(port, host), literalAddr(host, port)
	if l.hosts[addr] != nil {
		all = slices.DeleteFunc(all, func(m Match) bool { return m.Addr != addr })
	}
	if u.Scheme == "https" { // a service without TLS counts too, since a proxy in front may end TLS
		return all
	}
	if m := l.Find(":"+port, host); l.addrs[port] == nil && m.Service != nil {
		return []Match{m}
	}
	return slices.DeleteFunc(all, func(m Match) bool { return m.Service.Mode.TLS() })
}

// literalAddr returns the listen address that a host names without DNS, or "".
func literalAddr(host, port string) string {
	switch ip, err := netip.ParseAddr(host); {
	case host == "localhost":
		return "127.0.0.1:" + port
	case err != nil:
		return ""
	case ip.Is4():
		return ip.String() + ":" + port
	default:
		return "[" + ip.String() + "]:" + port
	}
}

// HTTPSPort returns the port at which clients reach a host by TLS. That is 443 if a service has the host or its
// wildcard there, or if no service has the host. Otherwise it is the first port of the service that names the host most exactly.
func (l *Listeners) HTTPSPort(host string) string {
	best, found := l.secure.Lookup(host)
	isAsGood := func(m Match) bool { return m.name == best.name || m.exactness() >= byWildcard }
	if !found || slices.ContainsFunc(l.atPort("443", host), isAsGood) {
		return "443"
	}
	return portOf(best.Addr)
}

// How a service takes a host, the least exact way first.
const (
	withoutTLS = iota
	byAsterisk
	byWildcard
	byName
)

func (m Match) exactness() int {
	switch {
	case m.name == "":
		return withoutTLS
	case m.name == "*":
		return byAsterisk
	case m.name[0] == '*':
		return byWildcard
	}
	return byName
}

// Host returns the host of a URL as routes and server names spell it.
func Host(u *url.URL) string { return strings.TrimSuffix(strings.ToLower(u.Hostname()), ".") }
