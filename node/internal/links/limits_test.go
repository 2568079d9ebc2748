package links

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

// withOneSlot returns Links whose backends have a hard limit of 1.
func withOneSlot(speaksHTTP bool) *Links {
	snap, router := linkSnapshot(), route.NewRouter(affinity.NewAddresses(0, 1))
	meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) {
		for i := range all {
			all[i].HardLimit = 1
		}
	})
	if speaksHTTP {
		snap.Services[0].HTTP = "1.1"
	}
	router.Update(snap, time.Now())
	return &Links{router: router}
}

func TestChecksAndHTTPTakeNoSlot(t *testing.T) {
	for _, c := range []struct {
		name, id            string
		speaksHTTP, isTaken bool
	}{
		{"connection to a TCP app", "ours", false, true},
		{"check", checkPrefix + "ours", false, false},
		{"HTTP", "ours", true, false},
	} {
		if count, ok := withOneSlot(c.speaksHTTP).admit(c.id, false, time.Second); !ok || (count != nil) != c.isTaken {
			t.Errorf("%s: admitted: %v, takes a slot: %v", c.name, ok, count != nil)
		}
	}
}

func TestClientWaitsForAClosingConnection(t *testing.T) {
	for _, c := range []struct {
		name                 string
		isInherited          bool
		closesAfter, timeout time.Duration
		want                 bool
	}{
		{"closes soon", false, 15 * time.Millisecond, time.Second, true},
		{"closes late", false, 30 * time.Millisecond, time.Second, false},
		{"in the older process", true, 250 * time.Millisecond, time.Second, true},
		{"short connect timeout", true, 250 * time.Millisecond, 200 * time.Millisecond, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			links := withOneSlot(false)
			count := links.router.Slots.Get("ours").LinkSlots()
			if c.isInherited {
				count.Inherit(1)
			} else {
				count.Take()
			}
			defer time.AfterFunc(c.closesAfter, count.Release).Stop()
			if _, ok := links.admit("ours", true, c.timeout); ok != c.want {
				t.Errorf("%s: admitted: %v, want %v", c.name, ok, c.want)
			}
		})
	}
}

func TestClientWaitsForTheLastCountsOfTheOlderProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		links := withOneSlot(false)
		links.router.Slots.SetOlderAdmits(true)
		time.AfterFunc(100*time.Millisecond, func() {
			links.router.Slots.Inherit("ours", 1)
			links.router.Slots.SetOlderAdmits(false)
		})
		if _, ok := links.admit("ours", true, time.Second); ok {
			t.Error("both processes gave the slot away")
		}
	})
}

// listedPOPs is a Mesh that has only its list.
type listedPOPs struct {
	Mesh
	list poplist.List
}

func (m *listedPOPs) POPs() *poplist.List { return &m.list }
