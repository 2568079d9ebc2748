package web

import (
	"net/http"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// transport is the way to one kind of backend.
type transport interface {
	// send sends a request to the reserved backend of x, and returns the header of its answer. A dialError means
	// that the request has not reached the backend.
	send(x *exchange, out *http.Request) (*http.Response, error)
}

func transportOf(b *mesh.Backend) transport {
	switch {
	case b.IsDirectory():
		return directory{}
	case b.RunsPHP():
		return phpSite{}
	case b.Transport.IsTLS():
		return virtualHost{}
	}
	return network{}
}

// network is the transport over a connection.
type network struct{}

func (network) send(x *exchange, out *http.Request) (_ *http.Response, err error) {
	// A PROXY header names one client, and HTTP/2 has no upgrades. A cancelled stream would not tell when a script ends.
	to := destination{x.site, x.choice, x.route.Client}
	byH2C := x.site.service.HTTP == mesh.H2C && to.choice.Backend.ProxyOut == mesh.ProxyOff && out.Header["Upgrade"] == nil &&
		!to.choice.Backend.RunsPHP()
	if out.ContentLength != 0 && (byH2C || x.body.inMemory == nil) {
		out = new(*out) // an earlier attempt may still read it
		if out.Body, err = x.body.open(); err != nil {
			return nil, err
		}
	}
	if byH2C {
		return x.sendH2C(to, out)
	}
	return x.sendHTTP1(to, out)
}
