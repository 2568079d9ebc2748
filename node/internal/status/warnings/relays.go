package warnings

import (
	"fmt"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
)

// How long the warnings about a relay stay after its last request. They also end when it is put into trusted_forwarders.
const (
	missingHeaderLasts = 5 * time.Minute
	unknownRelayLasts  = time.Hour
)

// missingProxyHeaders names the sites that refuse the requests of a load balancer at port 80.
func missingProxyHeaders(v *view) (all []api.Warning) {
	const text = "%s: requests from %s get 502 at port 80, because that address is in trusted_proxies and sends no PROXY header; " +
		"if it is a load balancer, let it send the header to that port too, and otherwise take it out of trusted_proxies"
	for app, st := range v.Requests {
		if last := st.WithoutProxyHeader; v.now.Sub(last.At) < missingHeaderLasts && v.snap.Service(app).ServePlain {
			all = append(all, api.Warning{App: app, Text: fmt.Sprintf(text, app, last.Addr)})
		}
	}
	return all
}

// unknownRelays names the sites whose apps do not learn the addresses of a relay's visitors.
func unknownRelays(v *view) (all []api.Warning) {
	const text = "%s: requests from %s name a visitor, so the app sees them as %s; " +
		"if that is your tunnel or proxy, let it append each visitor to X-Forwarded-For, and then add it to trusted_forwarders"
	for app, st := range v.Requests {
		if last := st.UnknownRelay; v.now.Sub(last.At) < unknownRelayLasts {
			all = append(all, api.Warning{App: app, Text: fmt.Sprintf(text, app, last.Addr, httpmsg.UnknownVisitor)})
		}
	}
	return all
}
