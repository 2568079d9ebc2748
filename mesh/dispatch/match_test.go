package dispatch_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/mesh/match"
)

func TestAnAppThatOnlyRulesReachServesNoOtherClient(t *testing.T) {
	snap := snapshotOf(t, "api/send_to=next=0,api=100,spare=0")
	api := snap.Service("api")
	api.Match = match.Rules{{App: "next"}}
	way := dispatch.To(snap, &api, "")
	if got := fmt.Sprint(way.Regular(), way.OpenToAll(), way.Open()); got != "[api spare] [api spare] [next api spare]" {
		t.Errorf("the apps are %s", got)
	}
	if app, isServed := way.Serving(func(app string) bool { return app == "next" }); isServed {
		t.Errorf("%s serves the clients", app.Name)
	}
}

func TestARuleLeadsAroundNoRestriction(t *testing.T) {
	const office, open, blocked = " allow=192.0.2.0/24", "[next old]", "[]"
	for name, c := range map[string]struct{ shop, next, other, want string }{
		"no other way":                {shop: "/admin" + office, want: open},
		"an open route":               {shop: "/beta to=next\n/admin" + office, want: open},
		"a restricted route":          {shop: "/beta to=next" + office, want: blocked},
		"a restriction above it":      {shop: "/in" + office + "\n/in/beta to=next", want: blocked},
		"a restriction below it":      {shop: "/beta to=next\n/beta/metrics status=404", want: blocked},
		"on the route's host":         {shop: "/beta to=next\nin.example/" + office, want: blocked},
		"on another host":             {shop: "a.example/ to=next\nb.example/" + office, want: open},
		"the whole site's":            {shop: "/" + office + "\n/beta to=next", want: open},
		"the same with an exception":  {shop: "/ forward_auth=sso/\n/beta to=next\n/public forward_auth=off", want: blocked},
		"the same with another login": {shop: "/ forward_auth=sso/\n/beta to=next\n/buy forward_auth=customers/", want: blocked},
		"the same with a second site": {shop: "/" + office + "\n/beta to=next", other: "/ to=shop", want: blocked},
		"the app's own site":          {next: "/" + office, want: blocked},
		"the route of another site":   {other: "/x to=next" + office, want: blocked},
		"another site's way to shop":  {other: "/x to=shop" + office, want: open},
	} {
		var rows mesh.Rows
		for app, list := range map[string]string{"shop": c.shop, "next": c.next, "other": c.other} {
			if _, err := httproute.Parse(list); err != nil {
				t.Fatal(err)
			}
			rows.Services = append(rows.Services, append([]any{app}, make([]any, len(mesh.ServiceColumns)-1)...))
			rows.NamedOptions = append(rows.NamedOptions, []any{"services/" + app + "/http", "1.1"}, []any{"services/" + app + "/restrict_routes", list})
		}
		for _, option := range strings.Fields("send_to:shop=100,next=0,old=0 fallback:old") {
			key, value, _ := strings.Cut(option, ":")
			rows.NamedOptions = append(rows.NamedOptions, []any{"services/shop/" + key, value})
		}
		snap := mesh.NewSnapshot(mesh.POP{}, rows, nil)
		if got := fmt.Sprint(dispatch.Matched(snap, dispatch.Own(snap, "shop"), "next").Open()); got != c.want {
			t.Errorf("%s: the rule leads to %s, want %s; %v", name, got, c.want, snap.Problems)
		}
	}
}
