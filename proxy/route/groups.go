package route

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"sort"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// regionGroup holds the routable backends of one app in one region.
type regionGroup struct {
	region   geo.Region
	position geo.Vector // zero if unknown
	located  geo.Vector // position, or else that of its parent region; set only with Table.keepsNear
	targets  []Target   // those of one app are sorted by id
	demand   *demand
	plan     *quotaPlan
}

// appBackends holds the routable backends of one app, by region.
type appBackends struct {
	settings        appSettings
	byRegion        map[geo.Region]*regionGroup
	groups          []*regionGroup         // sorted by region
	countsAsEU      func() map[string]bool // by country, see placeClients
	trustDownBefore atomic.Int64           // unix ns; in a panic, backends that went down at this time or later are tried all the same

	comparedAt atomic.Int64 // unix ns of the last comparison of their connections, see EndsEarly
	tokens     sync.Map     // by service: a func() tokenIndex

	mergeMu sync.Mutex
	merged  atomic.Pointer[map[mergedKey]*quotaPlan] // plans over several regions that are equally far away
	steps   atomic.Pointer[map[geo.Region][]*step]   // by the clients' region, see stepsFor
}

// mergedKey identifies a plan over all regions that have this score, except the POP's own and the
// client's.
type mergedKey struct {
	own, clients geo.Region
	score        float64
}

// All apps begin with these maps, which are copied before each write.
var (
	noPlans = map[mergedKey]*quotaPlan{}
	noSteps = map[geo.Region][]*step{}
)

// group prepares targets for picking. app is "" if they belong to several. similar tells how many to expect, and may be nil.
func (t *Table) group(app string, targets iter.Seq[Target], settings appSettings, similar *appBackends) *appBackends {
	p := &appBackends{byRegion: map[geo.Region]*regionGroup{}, settings: settings}
	p.merged.Store(&noPlans)
	p.steps.Store(&noSteps)
	for target := range targets {
		region := target.Backend.Region
		g := p.byRegion[region]
		if g == nil {
			g = &regionGroup{region: region, position: t.Snapshot.Positions[region], demand: t.demandOf(app, region)}
			if similar != nil && similar.byRegion[region] != nil {
				g.targets = make([]Target, 0, len(similar.byRegion[region].targets)+1)
			}
			p.byRegion[region], p.groups = g, append(p.groups, g)
		}
		target.demand = g.demand
		g.targets = append(g.targets, target)
	}
	slices.SortFunc(p.groups, func(a, b *regionGroup) int { return cmp.Compare(a.region, b.region) })
	for _, g := range p.groups {
		g.plan = newQuotaPlan(g)
	}
	t.placeClients(p)
	p.updatePanic()
	return p
}

// targets yields all targets, by region. p may be nil.
func (p *appBackends) targets() iter.Seq[*Target] {
	return func(yield func(*Target) bool) {
		p.hasTarget(func(target *Target) bool { return !yield(target) })
	}
}

// target returns the target of a backend of one app, or nil. p may be nil.
func (p *appBackends) target(b *mesh.Backend) *Target {
	if p == nil || p.byRegion[b.Region] == nil {
		return nil
	}
	targets := p.byRegion[b.Region].targets
	i, found := sort.Find(len(targets), func(i int) int { return strings.Compare(b.ID, targets[i].Backend.ID) })
	if !found {
		return nil
	}
	return &targets[i]
}

// mergedPlan returns the plan for the key. The first call for a key makes it from groups.
func (p *appBackends) mergedPlan(key mergedKey, groups func() []*regionGroup) *quotaPlan {
	if s := (*p.merged.Load())[key]; s != nil {
		return s
	}
	p.mergeMu.Lock()
	defer p.mergeMu.Unlock()
	merged := maps.Clone(*p.merged.Load())
	if merged[key] == nil {
		merged[key] = newQuotaPlan(groups()...)
		p.merged.Store(&merged)
	}
	return merged[key]
}

// mixedBackends holds the routable backends of several apps, as a default listener serves them. Unless they have had
// clients of late, they are prepared at their first use. So a POP without such clients spends no time on them after a change.
type mixedBackends struct {
	hadClients atomic.Bool
	credit     int // for so many more tables they are prepared at once

	mu       sync.Mutex // held while they are prepared, and while their panic is updated
	prepared atomic.Pointer[appBackends]
}

// mixedCredit is the number of tables after a client in which mixedBackends are prepared at once.
const mixedCredit = 64

// nextMixed returns the successor of old. While it has clients, none must wait for it: that would stall their event loop.
func (t *Table) nextMixed(old *mixedBackends, except map[string]bool) *mixedBackends {
	m := &mixedBackends{credit: max(0, old.credit-1)}
	if old.hadClients.Load() {
		m.credit = mixedCredit
	}
	if m.credit > 0 {
		t.prepareMixed(m, except, old.prepared.Load())
	}
	return m
}

// mixedForClient is mixed, and notes that m has clients.
func (t *Table) mixedForClient(m *mixedBackends, except map[string]bool) *appBackends {
	if !m.hadClients.Load() {
		m.hadClients.Store(true)
	}
	return t.mixed(m, except)
}

// mixed returns the backends of all apps but those in except. Each table that has m gives the same result.
// It takes no lock of the estimate, which its caller may hold.
func (t *Table) mixed(m *mixedBackends, except map[string]bool) *appBackends {
	if p := m.prepared.Load(); p != nil {
		return p
	}
	return t.prepareMixed(m, except, nil)
}

func (t *Table) prepareMixed(m *mixedBackends, except map[string]bool, similar *appBackends) *appBackends {
	m.mu.Lock()
	defer m.mu.Unlock()
	targets := func(yield func(Target) bool) {
		for app, p := range t.apps.All() {
			if !except[app] && p.hasTarget(func(target *Target) bool { return !yield(*target) }) {
				return
			}
		}
	}
	if m.prepared.Load() == nil {
		m.prepared.Store(t.group("", targets, appSettings{panicPercent: t.tuning.Panic}, similar))
	}
	return m.prepared.Load()
}

func (m *mixedBackends) updatePanic() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if p := m.prepared.Load(); p != nil {
		p.updatePanic()
	}
}
