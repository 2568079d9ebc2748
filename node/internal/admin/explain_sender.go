package admin

import (
	"maps"
	"net/http"
	"net/netip"
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
)

// explainProxyHeader says if a client needs a PROXY header for a site at port 80. Only a running POP knows its settings.
func (a *Admin) explainProxyHeader(client netip.Addr) []string {
	if s := a.cfg.Server; s == nil || !s.IsTrustedProxy(client) || s.IsTrustedForwarder(client) {
		return nil
	}
	return []string{"This address is in trusted_proxies, so its request gets 502 without a PROXY header."}
}

// explainIdentity returns a sentence for each header about the visitor that the POP does not pass on to an app.
func (a *Admin) explainIdentity(client netip.Addr, app string, h http.Header) (all []string) {
	if s := a.cfg.Server; s != nil && httpmsg.IsLocalRelay(client, h) && !s.IsTrustedForwarder(client) {
		all = append(all, "The app is told the client address "+httpmsg.UnknownVisitor.String()+
			", because the request names a visitor, and its relay is not in trusted_forwarders.")
	}
	snap := a.router.Snapshot()
	userHeaders := dispatch.UserHeadersOf(snap, snap.Service(app).ServingApps()...)
	for _, name := range slices.Sorted(maps.Keys(h)) {
		if userHeaders.Has(name) {
			all = append(all, "The POP removes the client's "+name+", because a login names the user in that header.")
		}
	}
	return all
}
