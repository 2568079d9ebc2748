package losses_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/status/losses"
)

func TestMisdirectionNamesTheAppAndTheRoute(t *testing.T) {
	for _, c := range []struct{ option, value, want string }{
		{"send_to", "nxet", "backend: nxet"},
		{"restrict_routes", "/api to=apii", "backend: apii (route /api)"},
	} {
		router, shop, typo := newRouter(), mesh.Service{App: "shop", HTTP: "http/1.1"}, change("us:2", "options", "value", "services/shop/"+c.option)
		typo.Rows[0].Cells[0].New = crdt.TextValue(c.value)
		if err := mesh.Tables.Get("services").Option(c.option).Field.Read(&shop, c.value); err != nil {
			t.Fatal(err)
		}
		router.Update(&mesh.Snapshot{Backends: mesh.NewBackends(backends(0)...), Services: []mesh.Service{shop}}, time.Now())
		m := losses.New(router, refused{}, func(context.Context, time.Duration) ([]history.Change, error) { return []history.Change{typo}, nil })
		m.Check(t.Context())
		if all := m.Warnings(); len(all) != 1 || !strings.HasSuffix(all[0].Text, c.want) {
			t.Errorf("%s: got %+v", c.option, all)
		}
	}
}
