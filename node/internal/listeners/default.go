package listeners

import (
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy"
)

// DefaultPort returns the port of the default listener, which the caller serves.
func (l *Listeners) DefaultPort() *proxy.Port { return l.defaultPort }

func defaultPort(app string) *proxy.Port {
	switch app {
	case "":
		return proxy.AppsWithoutListener()
	case AllApps:
		return proxy.App("")
	}
	return proxy.App(app)
}

// GuardDefault stops the default listener from relaying bytes to an app that gets routes with the next snapshot.
// Call it before the router has that snapshot.
func (l *Listeners) GuardDefault(next *mesh.Snapshot) {
	if next.Sites[l.cfg.App] != nil && l.router.Snapshot().Sites[l.cfg.App] == nil {
		l.configureDefault(next)
	}
}

// configureDefault applies the row of its app to the default listener.
func (l *Listeners) configureDefault(snap *mesh.Snapshot) {
	if l.cfg.App == "" || l.cfg.App == AllApps {
		return
	}
	s := snap.Service(l.cfg.App)
	if !dispatch.AtDefault(snap, l.cfg.App, s.App) {
		l.server.Set(l.defaultPort)
		return
	}
	s.Mode, s.Listen, s.SNI, s.ALPN = mesh.TCP, nil, nil, nil
	l.server.Set(l.defaultPort, s)
}
