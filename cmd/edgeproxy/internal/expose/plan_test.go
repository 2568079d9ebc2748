package expose

import (
	"fmt"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
)

func TestPlansOfTwoPOPsMeet(t *testing.T) {
	planAt := func(pop string, r Request) *Plan {
		var empty Rows
		empty.Status.Node, r.Hosts = pop, []string{"example.com"}
		plan, err := NewPlan(r, empty)
		if err != nil {
			t.Fatal(err)
		}
		return plan
	}
	eu := planAt("eu", Request{Addr: "127.0.0.1:3000"})
	for _, r := range []Request{{Addr: "127.0.0.1:4000"}, {Files: "/srv/shop"}} {
		us := planAt("us", r)
		if us.Site.App != eu.Site.App || us.Backend == eu.Backend {
			t.Errorf("want one site with two backends, got\n%s\n%s", eu.File, us.File)
		}
		var added api.Backend
		added.App, added.Files = us.Site.App, r.Files
		err := eu.CheckRows(Rows{Services: []api.Service{us.Site}, Backends: []api.Backend{added}})
		if mixesKinds := r.Files != ""; mixesKinds != (err != nil) {
			t.Errorf("a port meets %+v: error %v", r, err)
		}
	}
}

func TestSiteWithCustomDomainsNeedsItsHost(t *testing.T) {
	rows := Rows{Services: []api.Service{{App: "shop", HTTP: "1.1", Listen: []string{":443"}, SNI: []string{"example.com", "*"}, Cert: "acme"}}}
	if _, err := NewPlan(Request{Addr: "127.0.0.1:3000", Hosts: []string{anyHost}}, rows); !strings.Contains(fmt.Sprint(err), "give --host") {
		t.Errorf("without a host: %v", err)
	}
	if _, err := NewPlan(Request{Addr: "127.0.0.1:3000", Hosts: []string{"example.com"}}, rows); err != nil {
		t.Errorf("with its host: %v", err)
	}
}
