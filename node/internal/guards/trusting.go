package guards

import (
	"cmp"
	"fmt"
	"slices"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/internal/force"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
)

// trustingServers has the servers that often ask no password of a client at a loopback address, by their usual port.
var trustingServers = map[uint16]string{
	25: "a mail server", 1883: "an MQTT broker", 2375: "Docker", 2379: "etcd", 2525: "a mail server", 3306: "MySQL",
	5432: "PostgreSQL", 6379: "Redis", 9200: "Elasticsearch", 10025: "a mail server", 11211: "memcached", 27017: "MongoDB",
}

// Trusting selects the backends for which MayTrust is true.
var Trusting = mesh.NewCondition(MayTrust)

// MayTrust reports whether a backend is on loopback, at the port of a server that often trusts local clients. A disabled
// one counts too, so that no refusal interrupts a deploy that disables and enables it.
func MayTrust(b *mesh.Backend) bool {
	return b.IsOnLoopback() && trustingServers[b.Addr.Port()] != "" && !b.Deleted && !b.IsDirectory()
}

// exposure is a listener that relays the bytes of strangers to a trusting server, which takes them for local clients.
type exposure struct {
	backend  *mesh.Backend
	site     string // the app whose listener and client rules the strangers pass
	listener listener
}

// server returns what stays the same if the backend gets another id, app or transport.
func (e exposure) server() mesh.Endpoint {
	server := e.backend.RowEndpoint()
	server.Transport = mesh.Transport{}
	return server
}

// trustingRefusal returns an error if a change lets strangers reach a trusting server that they could not reach before.
func trustingRefusal(before, after *mesh.Snapshot, pop POP) error {
	added := exposures(after, pop)
	if len(added) == 0 {
		return nil
	}
	wasOpen := map[mesh.Endpoint]bool{}
	for _, e := range exposures(before, pop) {
		wasOpen[e.server()] = true
	}
	added = slices.DeleteFunc(added, func(e exposure) bool { return wasOpen[e.server()] })
	if len(added) == 0 {
		return nil
	}
	var ids []string
	for _, e := range added {
		ids = append(ids, cmp.Or(e.backend.Row, e.backend.ID))
	}
	first := added[0]
	place, port := first.listener.addr, first.backend.Addr.Port()
	if first.listener.isDefault {
		place = "the default listener (" + place + ")"
	}
	cause := fmt.Errorf("every client of %s would reach the loopback backend %s and look local to it, "+
		"and %s (port %d) may ask local clients for no password", place, human.List(sortedSet(ids), 5), trustingServers[port], port)
	return force.WithRemedy(cause, fmt.Sprintf("; choose one and try again, or set listen, client_rules or proxy_protocol in your file:\n"+
		"* serve only programs on the POPs' machines: edgeproxy service set %[1]s --listen 127.0.0.1:PORT\n"+
		"* admit only your networks: edgeproxy client allow NETWORK --app %[1]s, and edgeproxy client deny all --app %[1]s\n"+
		"* add --proxy-protocol v2, if the server reads that header\n"+
		"* add --force, if the server asks every client for a password",
		shellescape.Quote(cmp.Or(first.site, "APP"))))
}

// OpenServer is a trusting server that strangers reach.
type OpenServer struct {
	Backend *mesh.Backend
	Kind    string // such as "Redis"
}

// OpenWithoutService returns the trusting servers that strangers reach at the default listener, in apps without a service.
func OpenWithoutService(snap *mesh.Snapshot, pop POP) (all []OpenServer) {
	for _, e := range exposures(snap, pop) {
		if hasService := snap.Service(e.site).Mode != ""; !hasService {
			all = append(all, OpenServer{e.backend, trustingServers[e.backend.Addr.Port()]})
		}
	}
	return all
}

// exposures returns those of a snapshot. A temporary denial prevents none, because it ends by itself.
func exposures(snap *mesh.Snapshot, pop POP) (all []exposure) {
	backends := slices.Collect(snap.Where(Trusting))
	if len(backends) == 0 {
		return nil
	}
	lasting := *snap
	lasting.ClientRules = slices.DeleteFunc(broadRules(snap), func(r mesh.ClientRule) bool { return !r.Allow && !r.Until.IsZero() })
	v := newView(&lasting, pop, func(string) bool { return true })
	for _, b := range backends {
		if b.ProxyOut != mesh.ProxyOff {
			continue
		}
		for _, site := range append([]string{b.App}, dispatch.Senders(snap, b.App)...) {
			if l, ok := v.relayingListener(site, b.App); ok {
				all = append(all, exposure{b, site, l})
			}
		}
	}
	return all
}

// relayingListener returns a listener of a site that relays the bytes of strangers to the backends of an app. Of the
// default listeners, only this POP's counts, because a secured mesh has none.
func (v *view) relayingListener(site, app string) (_ listener, ok bool) {
	if v.Closed[site] != "" || familiesOf(v.denials(site)) == bothFamilies {
		return listener{}, false
	}
	way := dispatch.Own(v.Snapshot, site)
	leadsToApp := slices.Contains(way.Open(), app)
	for _, l := range v.listeners(site) {
		relays := leadsToApp && way.Site.HTTP == ""
		if l.isDefault { // it speaks no HTTP, and ignores --to if it has several apps
			relays = l.addr != "" && (leadsToApp || site == app)
		}
		if relays && l.isPublic() {
			return l, true
		}
	}
	return listener{}, false
}
