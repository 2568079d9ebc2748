package api

import (
	"net/http"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

// seesSecrets reports whether the request may change rows, and so may read all of them.
func seesSecrets(r *http.Request) bool {
	t, limited := r.Context().Value(tokenKey{}).(Token)
	return !limited || t.Role == RoleAdmin
}

// hideSecrets removes hashes, the values of request headers and the texts that checks send, unless the request may see them.
func hideSecrets(r *http.Request, services []Service) {
	if !seesSecrets(r) {
		for i := range services {
			services[i].Routes = httproute.ForPeople(services[i].Routes).Map()
			services[i].HealthCheck = visibleCheck(r, services[i].HealthCheck)
		}
	}
}

// visibleCheck returns a health check as the request may see it.
func visibleCheck(r *http.Request, text string) string {
	if text == "" || seesSecrets(r) {
		return text
	}
	check, _ := mesh.ParseCheck(text) // the POP has formatted it
	return check.WithoutSecrets().String()
}
