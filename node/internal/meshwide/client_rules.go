package meshwide

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy"
	"github.com/edgeproxy/edgeproxy/proxy/access"
)

// ClientRules manages the rules that allow or deny clients, which all POPs share. It writes them to
// the database, and passes those that are in force to the proxy.
//
//	r := meshwide.NewClientRules(cfg, router, server)
//	r.Tighten(snap) // before the router and the listeners get a new snapshot
//	r.Loosen()      // when they follow it
//	rule, err := r.Set(ctx, api.ClientRule{Clients: "203.0.113.0/24", Action: "deny", For: 3600}, check)
//	r.Stop()
//
// The same clients and app can have two rows: a lasting rule, and a temporary one whose id begins with
// temporaryPrefix. The temporary one applies until it ends. As they are separate rows, it cannot erase the
// lasting one, even at a POP that does not know of that yet. Package proxy/access decides
// which rule applies to a client.

// maxWait is the longest time between two checks for rules that have ended, because mesh time can change.
const maxWait = time.Minute

// temporaryPrefix begins the id of the row of a rule that ends. The API shows ids without it.
const temporaryPrefix = "temporary "

// ClientRulesConfig configures ClientRules.
type ClientRulesConfig struct {
	App string           // the POP's setting app, which says what the default listener serves
	Now func() time.Time // returns mesh time

	// Write runs fn in a transaction, and returns when the change is in the routing snapshot. Its
	// errors are for clients of the API.
	Write func(ctx context.Context, fn func(tx *sqlite.Tx) error) error
}

// ClientRules are the rules of the mesh. It is safe for concurrent use.
type ClientRules struct {
	cfg    ClientRulesConfig
	router mesh.SnapshotSource
	server *proxy.Server

	mu        sync.Mutex
	snap      *mesh.Snapshot // the last one
	inForce   *access.Rules  // of snap
	atDefault []string       // the apps at the default listener of snap; nil if no rule names an app
	current   *access.Rules  // inForce with atDefault
	previous  *access.Rules  // whose denials apply until Loosen; nil: none
	timer     *time.Timer    // until the next rule ends; nil: none does
	stopped   bool

	countriesInDoubt bool
}

// NewClientRules returns rules that the server follows. Tighten gives them those of each later snapshot.
func NewClientRules(cfg ClientRulesConfig, router mesh.SnapshotSource, server *proxy.Server) *ClientRules {
	r := &ClientRules{cfg: cfg, router: router, server: server, snap: router.Snapshot()}
	r.apply()
	return r
}

// Tighten takes the rules of a new snapshot, but keeps refusing the clients that were refused before: the guard that
// replaces a rule may come with the same snapshot. It reports whether Loosen has something to do.
func (r *ClientRules) Tighten(snap *mesh.Snapshot) (holdsBack bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	hasSameRules := mesh.SameSlice(snap.ClientRules, r.snap.ClientRules) || slices.Equal(snap.ClientRules, r.snap.ClientRules)
	r.snap = snap
	if !hasSameRules || !slices.Equal(r.defaultAppsLocked(), r.atDefault) {
		r.previous = cmp.Or(r.previous, r.current)
		r.applyLocked()
	}
	return r.previous != nil
}

// defaultAppsLocked returns the apps whose rules apply at the default listener. It reads no backend unless a rule names an app.
func (r *ClientRules) defaultAppsLocked() []string {
	if !r.inForce.NamesApps() {
		return nil
	}
	return dispatch.EnabledAtDefault(r.snap, r.cfg.App)
}

// Loosen admits the clients that only the rules before Tighten have refused.
func (r *ClientRules) Loosen() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.previous = nil
	r.server.SetAccess(r.current)
}

// SetCountriesInDoubt sets whether the rules that allow a country are ignored. Those that deny one still apply.
func (r *ClientRules) SetCountriesInDoubt(inDoubt bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.countriesInDoubt = inDoubt
	r.applyLocked()
}

// apply passes the rules that are in force now to the server.
func (r *ClientRules) apply() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.applyLocked()
}

func (r *ClientRules) applyLocked() {
	if r.timer != nil {
		r.timer.Stop()
		r.timer = nil
	}
	now := r.cfg.Now()
	rules := r.snap.ClientRules
	if r.countriesInDoubt {
		rules = slices.DeleteFunc(slices.Clone(rules), func(rule mesh.ClientRule) bool { return rule.Allow && rule.Clients.Country != "" })
	}
	r.inForce = access.New(InForce(rules, now), now)
	r.atDefault = r.defaultAppsLocked()
	r.current = r.inForce.WithDefaultApps(r.atDefault)
	r.server.SetAccess(r.current.WithDenialsOf(r.previous))
	if r.stopped || !slices.ContainsFunc(r.snap.ClientRules, func(rule mesh.ClientRule) bool { return !rule.Until.IsZero() }) {
		return
	}
	wait := maxWait
	if next := r.current.Next(); !next.IsZero() {
		wait = min(wait, next.Sub(now)+time.Millisecond)
	}
	r.timer = time.AfterFunc(wait, r.apply)
}

// InForce returns the rules without those that a temporary rule overrides now.
func InForce(rules []mesh.ClientRule, now time.Time) []mesh.ClientRule {
	overridden := map[string]bool{}
	for _, rule := range rules {
		if id, ok := strings.CutPrefix(rule.ID, temporaryPrefix); ok && now.Before(rule.Until) {
			overridden[id] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(rules), func(rule mesh.ClientRule) bool { return overridden[rule.ID] })
}

// Stop ends the timer.
func (r *ClientRules) Stop() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stopped = true
	if r.timer != nil {
		r.timer.Stop()
	}
}

// Find returns the rule that applies to a client of an app, or nil if there is none.
func (r *ClientRules) Find(client netip.Addr, app string) *mesh.ClientRule {
	return r.server.AccessRule(client, r.listenerApp(app))
}

// listenerApp returns the app whose rules apply to the listener, route or replay that serves this app: the app itself, the
// service that sends it clients, or "" for a default listener of several apps.
func (r *ClientRules) listenerApp(app string) string {
	snap := r.router.Snapshot()
	switch s := snap.Service(app); {
	case len(s.Listen) > 0, s.IsMarkedAsTarget(), r.cfg.App == app:
		return app
	case dispatch.AtDefault(snap, r.cfg.App, app):
		return ""
	}
	return cmp.Or(snap.NamedBy[app], app)
}
