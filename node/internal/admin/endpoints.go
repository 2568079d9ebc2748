package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

const (
	firstConnectTimeout = 3 * time.Second
	// farRTT is the round trip from which visitors notice a new TLS connection.
	farRTT = 20 * time.Millisecond
)

// changesEndpoint reports whether a patch says where a backend is or how it is reached.
func changesEndpoint(set api.Patch) bool {
	return cmp.Or(set.Addr, set.IP, set.POP, set.TLSName, set.Trust) != nil || set.Port != nil
}

// checkSocket returns an error if a patch names a socket of this POP that it must not use. next has the columns of the
// table backends after the patch.
func (a *Admin) checkSocket(next mesh.Backend, set api.Patch, create bool) error {
	if a.cfg.Files == nil || !changesEndpoint(set) {
		return nil
	}
	if old, ok := mesh.SampleBackend(a.router.Snapshot(), next.ID); ok && !create {
		next.At = old.At
	}
	next.At = *cmp.Or(set.POP, &next.At)
	return a.cfg.Files.CheckSocket(&next)
}

// checkRegistered returns an error if a patch gives a socket or TLS to the backend of an agent. Its next registration
// would bring plain TCP back.
func (a *Admin) checkRegistered(next mesh.Backend, set api.Patch, create bool) error {
	old, ok := mesh.SampleBackend(a.router.Snapshot(), next.ID)
	isRegistered := ok && !create && old.Registration != nil
	if isRegistered && changesEndpoint(set) && !next.Transport.IsPlainTCP() {
		return &mesh.FieldError{Field: "addr", Message: "cannot be a socket or https://, because an agent registers this backend; stop the agent, and add a new backend"}
	}
	return nil
}

// checkTLS is tables.CheckTLS for a patch. One that does not concern TLS passes, so a drain always works.
func (a *Admin) checkTLS(tx *sqlite.Tx, next mesh.Backend, set api.Patch, create bool) error {
	if !changesEndpoint(set) && set.App == nil && set.ProxyProtocol == nil {
		return nil
	}
	values := schema.Given(set)
	row, found, err := tx.Get(sqlite.BackendOptions, next.ID)
	if err != nil {
		return err
	}
	if found && !create && set.ProxyProtocol == nil {
		values["proxy_protocol"] = row[slices.Index(sqlite.BackendOptions.Columns, "proxy_protocol")]
	}
	service, _ := a.router.Snapshot().BackendService(next.App)
	return tables.CheckTLS(next, values, service)
}

// optionValues returns the values of a patch. A backend that loses its TLS also loses the options for it.
func optionValues(set api.Patch, old, next *mesh.Backend) map[string]any {
	values := schema.Given(set)
	if old != nil && old.Transport.IsTLS() && !next.Transport.IsTLS() {
		for _, key := range tables.TLSKeys {
			values[key] = ""
		}
	}
	return values
}

// addFirstConnect connects once to an enabled backend with a socket or TLS, and adds the result to v.
func (a *Admin) addFirstConnect(ctx context.Context, v *api.Backend) {
	b, ok := mesh.SampleBackend(a.router.Snapshot(), v.ID)
	if !ok || a.cfg.Server == nil || b.Transport.IsPlainTCP() || !b.Routable() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, firstConnectTimeout)
	defer cancel()
	rtt, err := a.cfg.Server.TryConnect(ctx, b)
	if err == nil {
		v.Notes = append(v.Notes, "connected to "+v.Addr+describeTrust(b.Endpoint()))
		v.Notes = append(v.Notes, hostAdvice(a.router.Snapshot(), b)...)
		v.Notes = append(v.Notes, keepAliveAdvice(a.router.Snapshot(), b, rtt)...)
		return
	}
	addFailedConnect(v, v.Addr, err)
}

func addFailedConnect(v *api.Backend, server string, err error) {
	why := strings.Replace(err.Error(), context.DeadlineExceeded.Error(), "no response in time", 1)
	v.Warnings = append(v.Warnings, "cannot connect to "+server+": "+why)
	if v.State == "up" { // no check has run yet
		v.State, v.Why = string(route.Down), why
	}
}

// describeTrust returns the end of a sentence about a successful connect.
func describeTrust(e mesh.Endpoint) string {
	switch spec := e.Transport.Spec(); {
	case !spec.TLS:
		return ""
	case spec.Trust == mesh.TrustAny:
		return "; its certificate is not verified (--trust any)"
	case strings.HasPrefix(spec.Trust, mesh.FingerprintPrefix):
		return "; its certificate has the trusted fingerprint"
	}
	return "; its certificate is valid for " + e.ServerName()
}

// entranceOf returns the service at which the clients of an app arrive.
func entranceOf(snap *mesh.Snapshot, app string) mesh.Service {
	return snap.Service(cmp.Or(snap.SiteOf(app), snap.NamedBy[app], app))
}

// hostAdvice returns a note if a backend gets another Host than the visitor has sent.
func hostAdvice(snap *mesh.Snapshot, b *mesh.Backend) []string {
	host := b.Endpoint().HostHeader()
	if host == "" || entranceOf(snap, b.App).HTTP == "" {
		return nil
	}
	return []string{"the app gets Host: " + host + "; if it refuses forms, give its route --request-header 'Host: NAME' with the site's name"}
}

// keepAliveAdvice returns a note if requests would often wait for a handshake with a far backend.
func keepAliveAdvice(snap *mesh.Snapshot, b *mesh.Backend, rtt time.Duration) []string {
	s, site := snap.Service(b.App), entranceOf(snap, b.App)
	hasSlowHandshake := b.Transport.IsTLS() && rtt >= farRTT
	if !hasSlowHandshake || site.HTTP == "" || dispatch.Options(&site, &s).KeepAlive != 0 {
		return nil
	}
	return []string{fmt.Sprintf("the backend is %s away, and idle connections close after 1s; "+
		"to save handshakes, give its service --keep-alive 30s", rtt.Round(time.Millisecond))}
}
