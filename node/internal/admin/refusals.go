package admin

import (
	"context"
	"net/netip"
	"slices"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/force"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/guards"
	"github.com/edgeproxy/edgeproxy/node/internal/meshwide"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
)

// This file applies guards.Refusal to commands and files. Each method reads the snapshot that a transaction leads to, unless
// no refusal can follow. Undo and the removal of a client rule are not checked.

// refuser checks the writes of one operation before they are committed.
type refuser struct {
	current func() *mesh.Snapshot
	pop     guards.POP
	forced  force.Flag
}

func (a *Admin) newRefuser(ctx context.Context, isForced bool) refuser {
	return refuser{a.router.Snapshot, guards.POP{Listen: a.cfg.Listen, App: a.cfg.App, Now: a.cfg.Now()}, force.New(ctx, isForced)}
}

// refuse returns the refusal of a change, or nil. Its field is the one that lifts it.
func (r refuser) refuse(before, after *mesh.Snapshot) error {
	if err := r.forced.Lift(guards.Refusal(before, withKnownAddrs(before, after), r.pop)); err != nil {
		return &mesh.FieldError{Field: "force", Message: err.Error()}
	}
	return nil
}

// withKnownAddrs returns after with the addresses that the host names of its backends have in before.
func withKnownAddrs(before, after *mesh.Snapshot) *mesh.Snapshot {
	known, resolved := map[string]netip.Addr{}, map[string]*mesh.Backend{}
	for b := range before.Backends.Where(mesh.Named).All() {
		if b.Addr.Addr().IsLoopback() { // no other address leads to a refusal
			known[b.Host] = b.Addr.Addr()
		}
	}
	for b := range after.Backends.Where(mesh.Named).All() {
		if addr, isKnown := known[b.Host]; isKnown && !b.Addr.IsValid() {
			resolved[b.ID] = new(*b)
			resolved[b.ID].Addr = netip.AddrPortFrom(addr, b.Addr.Port())
		}
	}
	next := new(*after)
	next.Backends = after.Backends.With(resolved)
	return next
}

// refuseBackend checks the change of a backend. b has its new row, and its address if the command has resolved its name.
func (r refuser) refuseBackend(tx *sqlite.Tx, b *mesh.Backend) error {
	before := r.current()
	enablesApp := b.IsEnabled() && !before.Backends.Where(mesh.Enabled).HasApp(b.App)
	mayShutOut := enablesApp && slices.ContainsFunc(before.ClientRules, guards.ClosesOneApp)
	mayResolveToLoopback := b.Host != "" && !b.Addr.IsValid()
	if !guards.MayTrust(b) && !mayResolveToLoopback && !mayShutOut {
		return nil
	}
	after, err := tables.ReadWithBackends(tx, before, b)
	if err != nil {
		return err
	}
	return r.refuse(before, after)
}

// refuseService checks the change of a service.
func (r refuser) refuseService(tx *sqlite.Tx) error {
	before := r.current()
	trusting := slices.Collect(before.Where(guards.Trusting))
	if len(trusting) == 0 && !slices.ContainsFunc(before.ClientRules, guards.ClosesOneApp) {
		return nil
	}
	after, err := tables.ReadWithBackends(tx, before, trusting...)
	if err != nil {
		return err
	}
	return r.refuse(before, after)
}

// refuseRule checks the client rule with this id, which is new or replaces another.
func (r refuser) refuseRule(tx *sqlite.Tx, id string) error {
	before := r.current()
	if !meshwide.IsBroadID(id, before.ClientRules) {
		return nil
	}
	after, err := tables.ReadAccess(tx, before)
	if err != nil {
		return err
	}
	return r.refuse(before, after)
}
