// Package pops lists the POPs with their states, and takes them out of service and back.
//
//	p := pops.New(cfg, mesh, router, log)
//	all, err := p.List(ctx)
//	err = p.Drain(ctx, "us-1", api.Drain{Seconds: 3600}) // new clients go to the other POPs
//	err = p.Enable(ctx, "us-1")
//
// A POP that is out of service is in maintenance: it has a row in pop_maintenance, which all POPs read.
// Package steering decides to which POPs clients go.
package pops

import (
	"context"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/rs/zerolog"
)

// SilentAfter is the time without a report after which a POP counts as silent.
const SilentAfter = 10 * time.Second

// Config configures POPs.
type Config struct {
	Self    string                         // name of this POP
	Version string                         // of this program
	Listen  func() string                  // returns the address of its default listener
	Now     func() time.Time               // returns mesh time
	State   func() steering.State          // returns the state of this POP
	Load    func() []api.POPLoad           // returns the connections of each POP
	Paths   func() map[string]poplist.Path // returns the paths to the connected POPs

	// Write runs fn in a transaction, and returns when the change is in the routing snapshot. Its
	// errors are for clients of the API.
	Write func(ctx context.Context, fn func(tx *sqlite.Tx) error) error
}

// POPs are the POPs of the mesh. It is safe for concurrent use.
type POPs struct {
	cfg    Config
	mesh   poplist.Source
	router mesh.SnapshotSource
	log    zerolog.Logger
}

// New returns the POPs of m.
func New(cfg Config, m poplist.Source, router mesh.SnapshotSource, log zerolog.Logger) *POPs {
	return &POPs{cfg: cfg, mesh: m, router: router, log: log}
}

// List returns all POPs with their states.
func (p *POPs) List() []api.POPInfo {
	list, paths := p.mesh.POPs(), p.cfg.Paths()
	var all []api.POPInfo
	for _, load := range p.cfg.Load() {
		m, _ := list.Get(load.Node)
		if load.Node == p.cfg.Self {
			m.Version, m.State, m.ClientAddr = p.cfg.Version, p.cfg.State(), p.cfg.Listen()
		}
		info := api.POPInfo{POPLoad: load, Version: m.Version, Listen: m.ClientAddr, Addrs: m.PublicAddrs, BehindNAT: m.BehindNAT && len(m.PublicAddrs) == 0}
		if len(info.Addrs) == 0 && m.Addr.IsValid() {
			info.Addrs = append(info.Addrs, m.Addr)
		}
		if v := m.Position; v.Known() {
			info.Position = []float64{math.Atan2(v.Z, math.Hypot(v.X, v.Y)) * 180 / math.Pi, math.Atan2(v.Y, v.X) * 180 / math.Pi}
		}
		if path, connected := paths[load.Node]; connected {
			info.Via, info.RTT = path.Via, path.RTT
		}
		states := []steering.State{m.State}
		if load.Node != p.cfg.Self && (!m.Alive || load.Lag == nil || *load.Lag > float64(SilentAfter.Milliseconds())) {
			states = append(states, steering.Silent)
		}
		if row, out := p.Maintenance(load.Node); out {
			states, info.Until, info.Drained = append(states, steering.Maintenance), row.Until.UTC(), true
		}
		info.State = string(steering.Of(states...))
		all = append(all, info)
	}
	return all
}

// NotFound returns the error for a name that no POP has. It lists the names that there are.
func (p *POPs) NotFound(name string) error { return notFoundError(name, p.List()) }

func notFoundError(name string, all []api.POPInfo) error {
	names := make([]string, len(all))
	for i, p := range all {
		names[i] = p.Node
	}
	return fmt.Errorf("%w; the POPs are %s", api.NotFound("POP", name), strings.Join(names, ", "))
}
