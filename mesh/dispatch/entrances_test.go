package dispatch_test

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
)

func TestDirectoryIsRestrictedOnlyIfEveryWayIs(t *testing.T) {
	const office = " allow=192.0.2.0/24"
	for _, c := range []struct {
		shop, admin string // their routes, which ; separates
		want        bool
	}{
		{"/ to=off", "/ to=off", false}, // nothing leads there
		{"/ to=app", "/ to=off", false},
		{"/ to=app;/data" + office, "/ to=off", true},
		{"/ to=app;/data status=404", "/ to=app" + office, true},
		{"/ to=app;/data status=404", "/ to=app", false},
		{"/ to=app;/data allow=0.0.0.0/0 allow=::/0", "/ to=off", false},
		{"/ to=app" + office + ";/data allow=::/0", "/ to=off", true},
		{"/ to=app;/data redirect=/", "/ to=off", false},
		{"/ to=app;/data/*.sql status=404", "/ to=off", false},
		{"/ to=app;a.example/data status=404", "/ to=off", false},
		{"/ to=app" + office + ";/data allow=off", "/ to=off", false},
		{"/blog to=app strip;/blog/data status=404", "/ to=off", true},
		{"/blog to=app strip;/data status=404", "/ to=off", false},
		{"/ to=app;/data status=404", "/pictures to=app rewrite=/img", true},
		{"/ to=app;/data status=404", "/exports to=app rewrite=/data/csv", false},
	} {
		var rows mesh.Rows
		for site, routes := range map[string]string{"shop": c.shop, "admin": c.admin} {
			rows.Services = append(rows.Services, append([]any{site}, make([]any, len(mesh.ServiceColumns)-1)...))
			rows.NamedOptions = append(rows.NamedOptions, []any{"services/" + site + "/http", "1.1"},
				[]any{"services/" + site + "/restrict_routes", strings.ReplaceAll(routes, ";", "\n")})
		}
		snap := mesh.NewSnapshot(mesh.POP{}, rows, nil)
		if snap.Problems != nil {
			t.Fatal(snap.Problems)
		}
		if got := dispatch.EntrancesOf(snap, "app").DirectoryTest()("/data/"); got != c.want {
			t.Errorf("%q and %q: got %t", c.shop, c.admin, got)
		}
	}
}
