package warnings

import (
	"fmt"
	"slices"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/shellword"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// HTTP returns the warnings about web apps that some clients reach without the POP's headers. lacking are the POPs
// that cannot speak HTTP, and withHTTPClients the result of proxy.Server.AppsWithHTTPClients.
func HTTP(snap *mesh.Snapshot, d DefaultListener, lacking, withHTTPClients []string) []api.Warning {
	var all []api.Warning
	add := func(help, command, format string, args ...any) {
		all = append(all, api.Warning{Help: help, Text: fmt.Sprintf(format, args...), Command: command})
	}
	var apps []string
	for _, s := range snap.Services {
		switch {
		case snap.Closed[s.App] != "":
		case s.HTTP != "":
			apps = append(apps, s.App)
			if d.App != s.App && d.serves(snap, s.App) {
				add("forwarded-headers", "", "the default listener relays app %s as plain TCP, so clients of that listener can forge X-Forwarded-For; "+
					"give the app's service a --listen address, and do not start the POP with --app '*', which puts all apps on the default listener", s.App)
			}
		case s.Mode == mesh.TLSTerminate && slices.Contains(withHTTPClients, s.App):
			add("forwarded-headers", "edgeproxy service set "+shellword.Quote(s.App)+" --http",
				"the clients of app %s speak HTTP, but without --http the app cannot see their addresses or that they use HTTPS; if that is intended, set --alpn http/1.1", s.App)
		}
	}
	if len(apps) > 0 && len(lacking) > 0 {
		add("pop-too-old", "edgeproxy pop list", "POP %s does not support --http: it relays the app %s as plain TCP, so its clients can forge X-Forwarded-For; upgrade that POP", Names(lacking), Names(apps))
	}
	return all
}
