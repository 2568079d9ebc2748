package expose

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
)

func TestOnlyTheSitesOwnCertificateIsAwaited(t *testing.T) {
	apps := []string{"shop"}
	for _, issuer := range []string{"", "Pebble"} {
		pop := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			json.NewEncoder(w).Encode([]api.CertificateState{
				{Names: []string{"example.com"}, Apps: apps, Issuer: issuer},
				{Names: []string{"stray.example.org"}, Apps: apps, Domain: true, Problem: "no DNS record"},
				{Names: []string{"*"}, Apps: apps, Domains: &api.DomainCounts{Total: 1, Failing: 1}},
			})
		}))
		defer pop.Close()
		client, err := api.Dial(pop.URL, "token")
		if err != nil {
			t.Fatal(err)
		}
		p := Plan{Site: api.Service{App: "shop"}, request: Request{Hosts: []string{"example.com"}}}
		if err := p.checkCertificate(t.Context(), client); (err == nil) != (issuer != "") {
			t.Errorf("with the issuer %q: %v", issuer, err)
		}
	}
}
