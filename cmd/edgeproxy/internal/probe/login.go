package probe

import (
	"fmt"
	"net/http"

	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

// checkLoginServer returns an error if the status of a POP's own response shows that a login server does not work.
func (a *attempt) checkLoginServer(path string, status int) error {
	if status/100 == 2 { // the status of a route, which comes after the logins
		return a.checkAdmission(path)
	}
	way, d := dispatch.Find(a.snap, new(a.snap.Service(a.service.App)), a.host(), path)
	isFailure := status >= http.StatusInternalServerError || status == http.StatusBadRequest || status == http.StatusNotFound
	isIntended := status == d.Status || dispatch.Maintenance(a.snap, way.Site, way.Target) != nil
	for _, login := range d.Logins {
		if server, ok := login.Proof.(*httproute.LoginServer); ok && isFailure && !isIntended {
			return fmt.Errorf("the login server %s fails, or %s is the wrong path; check: edgeproxy status", server.App, server.URI)
		}
	}
	return nil
}

// checkAdmission returns an error if a login server should have refused a request that has passed. It skips logins
// with except, because the probe cannot know which address and country the POP sees.
func (a *attempt) checkAdmission(path string) error {
	_, d := dispatch.Find(a.snap, new(a.snap.Service(a.service.App)), a.host(), path)
	for _, login := range d.Logins {
		if server, ok := login.Proof.(*httproute.LoginServer); ok && !login.HasExceptions() {
			return fmt.Errorf("the login server %s admits a request without credentials; check the path in --forward-auth %[1]s%s", server.App, server.URI)
		}
	}
	return nil
}
