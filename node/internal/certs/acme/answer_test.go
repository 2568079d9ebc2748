package acme

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
)

func TestRedirectGoesToThePortOfTheService(t *testing.T) {
	service := func(name string, listen ...string) mesh.Service {
		return mesh.Service{Mode: mesh.TLSTerminate, SNI: []string{name}, Listen: listen}
	}
	services := []mesh.Service{
		service("*.example.com", ":9443"), service("www.example.com", "[::1]:8443", ":7443"),
		service("both.example.com", ":8443", ":443"), service("*.example.org", ":443"), service("www.example.org", ":8443"),
	}
	for host, want := range map[string]string{
		"www.example.com": "8443", "WWW.example.com.": "8443", "shop.example.com": "9443", "a.b.example.com": "443",
		"both.example.com": "443", "www.example.org": "443", "unknown": "443",
	} {
		if got := new(Manager).httpsPort(services, host); got != want {
			t.Errorf("%s: port %s, want %s", host, got, want)
		}
	}
	if got := new(Manager).httpsPort(append(services, service("*", ":6443")), "unknown"); got != "6443" {
		t.Errorf("port %s, want that of the service for all names", got)
	}
}
