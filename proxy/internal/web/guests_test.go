package web

import (
	"net/http"
	"net/netip"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
	"github.com/edgeproxy/edgeproxy/proxy/internal/overdue"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/regional"
)

func TestGuestNamesItsBackendOnlyIfItIsBound(t *testing.T) {
	server := &Server{cfg: Config{Overdue: new(overdue.Monitor)}}
	server.Configure(Settings{ConnectTimeout: time.Second})
	request := &http.Request{Method: http.MethodPost}
	x := &outbound{server: server, site: &Site{server: server}, client: new(Client), request: request,
		choice: route.Choice{Backend: &mesh.Backend{ID: "web-1", App: "web"}}}
	for binding, want := range map[regional.Binding]struct {
		backend string
		mayMove bool
	}{regional.Unbound: {}, regional.Preferred: {"web-1", true}, regional.Named: {"web-1", false}} {
		if r := x.describeGuest(&regional.Guest{Binding: binding}, request); r.App != "web" || r.Backend != want.backend || r.MayMove != want.mayMove {
			t.Errorf("with the binding %d, the home gets %+v", binding, r)
		}
	}
}

// The home writes the guest's client into the backend's PROXY header.
func TestGuestOfAnUnknownRelayIsNotLocal(t *testing.T) {
	server := &Server{cfg: Config{Overdue: new(overdue.Monitor)}}
	server.Configure(Settings{ConnectTimeout: time.Second})
	request := &http.Request{Method: http.MethodPost}
	x := &outbound{server: server, site: &Site{server: server}, client: new(Client), request: request, isVisitorUnknown: true,
		route: Route{Client: netip.MustParseAddrPort("127.0.0.1:4711")}, choice: route.Choice{Backend: &mesh.Backend{ID: "web-1", App: "web"}}}
	if r := x.describeGuest(new(regional.Guest), request); r.Client.Addr() != httpmsg.UnknownVisitor {
		t.Errorf("the home gets the client %v", r.Client)
	}
}
