package nameserver

import (
	"flag"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/rs/zerolog"
	"go.uber.org/goleak"
)

var update = flag.Bool("update", false, "write the golden files")

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var noon = time.Date(2026, 11, 23, 12, 0, 0, 0, time.UTC)

// fakeMesh is a Mesh with a real router. It changes only when a test changes it.
type fakeMesh struct {
	router *route.Router
	roster atomic.Pointer[Roster]
	random uint64
}

var regionTable, _ = geo.NewTable(nil)

var countryByNetwork = map[netip.Prefix]string{
	netip.MustParsePrefix("200.160.0.0/16"): "BR", netip.MustParsePrefix("93.184.0.0/16"): "DE", netip.MustParsePrefix("2a00::/16"): "DE",
}

func (p *fakeMesh) Picture() (*mesh.Snapshot, *Roster) { return p.router.Snapshot(), p.roster.Load() }
func (p *fakeMesh) Rank(q route.Query, only geo.Region, most int) []route.Ranked {
	return p.router.Rank(q, only, most, noon, p.random)
}
func (p *fakeMesh) Standing(app string, only geo.Region) uint64 {
	return p.router.Standing(app, only, noon)
}
func (p *fakeMesh) Place(a netip.Addr) geo.Place {
	for prefix, country := range countryByNetwork {
		if prefix.Contains(a) {
			place, _ := regionTable.Place(country)
			return place
		}
	}
	return geo.Place{}
}

func parseAddrs(list ...string) (all []netip.Addr) {
	for _, a := range list {
		all = append(all, netip.MustParseAddr(a))
	}
	return all
}

// backend returns a healthy backend at ip:port.
func backend(id, app string, region geo.Region, addr string, change ...func(*mesh.Backend)) mesh.Backend {
	b := mesh.Backend{ID: id, App: app, Region: region, Addr: netip.MustParseAddrPort(addr), Healthy: true, Weight: 1, SoftLimit: 100}
	for _, c := range change {
		c(&b)
	}
	return b
}

func draining(b *mesh.Backend) { b.Draining = true }
func deleted(b *mesh.Backend)  { b.Deleted = true }
func full(b *mesh.Backend)     { b.HardLimit = 1 }

// newFakeMesh returns a mesh as the POP sa-1 sees it.
func newFakeMesh(roster Roster, backends ...mesh.Backend) *fakeMesh {
	p := &fakeMesh{router: route.NewRouter(affinity.NewAddresses(time.Hour, 0)), random: 1}
	p.setBackends(backends...)
	p.roster.Store(&roster)
	return p
}

// setBackends replaces all backends.
func (p *fakeMesh) setBackends(backends ...mesh.Backend) {
	s := &mesh.Snapshot{Self: mesh.POP{Node: "sa-1", Region: geo.SA}, Backends: mesh.NewBackends(backends...), Services: []mesh.Service{{App: "spare"}}, Positions: map[geo.Region]geo.Vector{}}
	for _, r := range []geo.Region{geo.SA, geo.US, geo.EU, geo.AP} {
		at, _ := geo.RegionPosition(r)
		s.Positions[r] = at.Vector()
	}
	s.Self.Position = s.Positions[geo.SA]
	p.router.Update(s, noon.Add(-time.Hour))
}

// markDown marks backends as down, as health checks do.
func (p *fakeMesh) markDown(ids ...string) {
	for _, id := range ids {
		p.router.Judge([]route.HealthStatus{{Backend: id, Down: true}}, noon)
	}
}

// addConnections adds n connections to a backend. n may be negative.
func (p *fakeMesh) addConnections(id string, n int) { p.router.Slots.Inherit(id, int64(n)) }

var overlayNetworks = []netip.Prefix{netip.MustParsePrefix("10.50.0.0/16"), netip.MustParsePrefix("fd50:ed9e::/48")}

var everybody = []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0")}

// exampleMesh returns a small mesh with an example of everything that can have a name.
func exampleMesh() *fakeMesh {
	p := newFakeMesh(Roster{
		POPs: []POP{
			{Node: "sa-1", Region: "sa", Alive: true, Addrs: parseAddrs("10.50.0.7", "fd50:ed9e::7"), Overlay: parseAddrs("10.50.0.7", "fd50:ed9e::7")},
			{Node: "sa-2", Region: "sa", Alive: false, Addrs: parseAddrs("10.50.0.8"), Overlay: parseAddrs("10.50.0.8")},
			{Node: "us-1.example", Region: "us", Alive: true, Addrs: parseAddrs("198.51.100.9")},
			{Node: "eu-1", Region: "eu", Alive: false, Addrs: parseAddrs("198.51.100.10")},
		},
		Devices: []Device{{Name: "laptop", Addrs: parseAddrs("10.50.1.9", "fd50:ed9e:0:1::9")}, {Name: "sa-a", Addrs: parseAddrs("10.50.1.1")}},
	},
		backend("sa-a", "shop", "sa", "10.50.1.1:8080"),
		backend("sa-b", "shop", "sa", "10.50.1.2:8081"),
		backend("us-a", "shop", "us", "10.50.2.1:8080"),
		backend("eu-a", "shop", "eu", "[fd50:ed9e:0:3::1]:8080"),
		backend("eu-b", "shop", "eu", "10.50.3.2:8080"),
		backend("ap-a", "shop", "ap", "10.50.4.1:8080", draining),
		backend("ap-b", "shop", "ap", "10.50.4.2:8080", deleted),
		backend("gone", "old", "sa", "10.50.1.3:80", deleted),
		backend("resting", "idle", "sa", "10.50.1.4:80", draining),
		backend("nameless", "", "us", "192.0.2.1:80"),
		backend("My Db", "My.App", "sa", "10.50.1.5:5432"),
		backend("eu", "odd", "sa", "10.50.1.6:80"),
		backend("x1", "backends", "sa", "10.50.1.7:80"),
		backend("x2", "Größe", "sa", "10.50.1.8:80"),
		backend("x3", "SHOP", "sa", "10.50.1.66:80"),
	)
	p.addConnections("sa-a", 3)
	p.addConnections("us-a", 60)
	return p
}

func newServer(t testing.TB, m Mesh, forward ...netip.AddrPort) *Server {
	t.Helper()
	s, err := New(Config{Overlay: overlayNetworks, Forward: forward, Clients: everybody}, m, zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	return s
}
