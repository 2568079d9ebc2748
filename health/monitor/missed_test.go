package monitor_test

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

// failCart lets three visitors of a backend fail, while its / works.
func (s *shop) failCart(a *app) {
	a.set(byPath("/cart", status(500), status(200)))
	for who := range byte(3) {
		s.visitAt(a, who, "/cart")
		s.router.Slots.Get(a.id).Visits().AddTrouble(outcome.FailedPage{Path: "/cart"}, time.Now())
		time.Sleep(2 * time.Second)
	}
}

func TestBackendIsMissedUntil(t *testing.T) {
	for name, end := range map[string]func(*shop){
		"it serves":           func(s *shop) { s.browse(strings.Repeat("/about ", 10)) },
		"no visitor comes":    func(*shop) { time.Sleep(outcome.TroubleTime) },
		"the other one fails": func(s *shop) { s.failCart(s.far) },
		"it is alone":         (*shop).removeFar,
		"it is drained": func(s *shop) {
			s.change(func(snap *mesh.Snapshot) {
				meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) { all[1].Draining = true })
			})
		},
		"it gets another address": func(s *shop) {
			s.change(func(snap *mesh.Snapshot) {
				meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) { all[1].Addr = netip.MustParseAddrPort("10.0.0.1:81") })
			})
		},
		"it fails / too": func(s *shop) { s.breakNear(status(500)); time.Sleep(time.Millisecond) },
	} {
		inShop(t, name, func(s *shop) {
			s.browse("/")
			s.failCart(s.near)
			if all := s.prober.Missed(time.Now()); len(all) != 1 || all[0].Backend.ID != "near" {
				s.t.Fatalf("missed: %+v, want near", all)
			}
			end(s)
			if all := s.prober.Missed(time.Now()); all != nil {
				s.t.Errorf("still missed: %+v", all)
			}
		})
	}
}
