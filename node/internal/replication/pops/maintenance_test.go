package pops_test

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/replication/pops"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/rs/zerolog"
)

// TestWarnings checks that a warning names the POP that is in maintenance, and that its command does
// nothing else when it is pasted into a shell, whatever name another machine wrote into the row.
func TestWarnings(t *testing.T) {
	router := route.NewRouter(affinity.NewAddresses(0, 0))
	router.Update(mesh.NewSnapshot(mesh.POP{Node: "sa-1", Region: "sa"}, mesh.Rows{Maintenance: [][]any{{"us-1", nil}, {"x; reboot #", nil}}}, nil), time.Now())
	all := pops.New(pops.Config{Self: "sa-1", Now: time.Now}, nil, router, zerolog.Nop()).Warnings()
	if len(all) != 2 || all[0].Text != "POP us-1 is in maintenance" || all[0].Command != "edgeproxy pop enable us-1" || all[1].Command != "edgeproxy pop enable 'x; reboot #'" {
		t.Errorf("%+v", all)
	}
}
