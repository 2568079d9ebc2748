package registry

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/registry/expiry"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
	"github.com/edgeproxy/edgeproxy/node/internal/tables/defaultapps"
)

// agentMarks writes the marks of the default listener for the changes of agents.
var agentMarks = defaultapps.Keeper{IsAgent: true}

// Register writes a registration. For an existing backend it changes only the fields that
// are given. healthy, deleted and draining belong to the operator, so agents never set
// them.
func (r *Registry) Register(ctx context.Context, set api.Registration) error {
	columns, options, err := set.Columns()
	if err != nil {
		return err
	}
	if set.ID == nil {
		return &mesh.FieldError{Field: "id", Message: "is missing; give the backend's ID"}
	}
	id := *set.ID
	now := heartbeat{at: r.replication.Now(), failing: set.Failing}
	known := r.registeredAlready(set)
	err = r.cfg.Write(byPOP(ctx), func(tx *sqlite.Tx) error {
		row, exists, err := tx.Get(sqlite.Backends, id)
		if err != nil {
			return err
		}
		_, registered, err := tx.Get(sqlite.Registrations, id)
		if err != nil {
			return err
		}
		if !registered { // before the first sync, a new row could undo an operator's changes at another POP
			if err := r.replication.Incomplete(); err != nil {
				return err
			}
		}
		registration := r.columns(now)
		switch {
		case exists && !registered:
			return fmt.Errorf("%w: %s is static (added by an operator): choose another ID, or remove that backend first (edgeproxy backend remove)", api.ErrExists, id)
		case !exists:
			if err := tables.CheckNewBackendID(id); err != nil {
				return err
			}
			if set.Region == nil && set.App != nil {
				columns["region"] = string(r.router.Snapshot().Self.Region)
			}
			if columns, options, err = tables.BackendWithDefaults(tx, columns, options); err != nil {
				return err
			}
		}
		before, _ := mesh.ParseBackend(row)
		b, err := tables.ParseBackend(id, row, columns, options)
		if err != nil {
			return err
		}
		if !b.Transport.IsPlainTCP() {
			return &mesh.FieldError{Field: "ip", Message: "is not an IP address; only an operator can give a backend a Unix socket or TLS"}
		}
		if b.Host != "" {
			return &mesh.FieldError{Field: "ip", Message: fmt.Sprintf("%q is not an IP address; only an operator can give a backend a host name", b.Host)}
		}
		agent := newAgentHost(set.From)
		refusal, isLocal := r.checkAddress(set, agent, b.Addr)
		if b.At, err = r.putPOP(tx, set, agent, b, isLocal); err != nil {
			return err
		}
		if b.Addr != before.Addr || !expiry.IsNewest(r.router.Snapshot(), &b) { // it becomes the newest there
			registration["registered_ms"] = now.at.UnixMilli()
		}
		if set.OwnAppOnly && sharesAddr(r.router.Snapshot(), b) {
			registration["registered_ms"] = nil // a registration without a time replaces no other one
		}
		if !exists && set.App == nil {
			return &mesh.FieldError{Field: "app", Message: "is missing; give the app that the backend serves, or \"\" if your POPs do not separate backends by app"}
		}
		if refusal != "" {
			return &mesh.FieldError{Field: "ip", Message: refusal}
		}
		if set.OwnAppOnly {
			if err := r.checkOtherApps(&b, agent); err != nil {
				return err
			}
		}
		if err := agentMarks.KeepForBackend(tx, id, func() error { return tables.PutBackend(tx, id, columns, options) }); err != nil {
			return err
		}
		return tx.Put(sqlite.Registrations, id, registration)
	})
	cannotWrite := errors.Is(err, api.ErrUnavailable)
	if cannotWrite && known != nil { // a restarted agent sends no heartbeat until it has registered
		now.unwritten, now.isNews = true, true
		r.recordHeartbeat(id, now)
	}
	if isHeard := err == nil || cannotWrite; isHeard && known != nil {
		r.cfg.Sleepers.Heartbeat(known, set.Failing, now.at)
	}
	if err != nil {
		return err
	}
	r.cfg.Counts.Registrations.Add(1)
	r.recordHeartbeat(id, now)
	if r.loader.Unexpire(id) {
		return r.refreshSnapshot(ctx)
	}
	return nil
}

// checkAddress returns why an agent may not register an address, or "". An agent on the POP's machine that has an
// operator's rights may use a loopback address, as "backend add" may. isLocal reports that only this POP reaches it then.
func (r *Registry) checkAddress(set api.Registration, agent agentHost, addr netip.AddrPort) (refusal string, isLocal bool) {
	services := r.router.Snapshot().Services
	refusal = r.cfg.LoopGuard.AgentRefusal(services, addr)
	if refusal != "" && set.ByOperator && addr.Addr().IsLoopback() && agent.isBeside(addr.Addr()) {
		return r.cfg.LoopGuard.OperatorRefusal(services, addr), true
	}
	return refusal, false
}

// registeredAlready returns the backend if it is already registered at this address, and otherwise nil.
func (r *Registry) registeredAlready(set api.Registration) *mesh.Backend {
	b, ok := r.router.Snapshot().Backend(*set.ID)
	if !ok || b.Registration == nil || set.Addr == nil || *set.Addr != b.Addr.String() {
		return nil
	}
	return b
}

// recordHeartbeat keeps a heartbeat in memory, unless there is a later one.
func (r *Registry) recordHeartbeat(id string, h heartbeat) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.heartbeats[id].at.After(h.at) {
		r.heartbeats[id] = h
	}
}

// putPOP records that only this POP reaches a local backend, or only its region a private one, and returns its
// Backend.At. Any other registration keeps the stored value, so a forgotten flag opens no address to other POPs.
// An address that isLocal needs no flag, unless it would take the ID from a region.
func (r *Registry) putPOP(tx *sqlite.Tx, set api.Registration, agent agentHost, b mesh.Backend, isLocal bool) (string, error) {
	at, err := tables.StoredPOP(tx, b.ID)
	if err != nil {
		return "", err
	}
	b.At = at
	region := b.Region
	if set.Region == nil {
		region = r.router.Snapshot().Self.Region
	}
	if stored := mesh.ReachRegion(b.At); stored != "" && stored != region {
		const text = "%w: %s is in the private network of region %s, not %s: give the agent another --id, or the right --region"
		return "", fmt.Errorf(text, api.ErrExists, b.ID, stored, region)
	}
	if isLocal && !mesh.ReachIsRegion(b.At) {
		set.Local = true
	}
	if !set.Local && !set.Private {
		return b.At, b.CheckAddress()
	}
	pop, backend := r.cfg.Self, b.Addr.Addr()
	if set.Private && !backend.IsLoopback() {
		pop = mesh.ReachOfRegion(region)
	}
	if (set.Local || backend.IsLoopback()) && !agent.isBeside(backend) {
		return "", &mesh.FieldError{Field: "local", Message: fmt.Sprintf("the agent at %s is not on the machine of POP %s, and that POP shares no local "+
			"network with both the agent and the backend %s: run a POP on the backend's machine, or publish the port of the backend's container", agent.addr, r.cfg.Self, backend)}
	}
	return pop, tx.Put(sqlite.BackendPops, *set.ID, map[string]any{"pop": pop})
}

// agentHost is the place from which an agent has sent one request.
type agentHost struct {
	addr        netip.Addr
	popNetworks func() []netip.Prefix // lists the interfaces at most once

	containerNetworks func() []netip.Prefix // those of popNetworks in which the machine has its containers
}

// newAgentHost returns the place of an agent at ip:port. An invalid address is beside no POP.
func newAgentHost(from string) agentHost {
	at, _ := netip.ParseAddrPort(from)
	return agentHost{at.Addr().Unmap(), sync.OnceValue(ownNetworks), sync.OnceValue(containerNetworks)}
}

// isBeside reports whether the backend's address means the same to the agent and to this POP.
// It does not if two machines are in one network, and each has its own containers.
func (a agentHost) isBeside(backend netip.Addr) bool {
	return a.addr.IsLoopback() || slices.ContainsFunc(a.popNetworks(), func(n netip.Prefix) bool {
		return n.Addr() == a.addr || n.Contains(a.addr) && n.Contains(backend)
	})
}

// ownNetworks returns the addresses of this machine, each with the length of its network's prefix.
func ownNetworks() []netip.Prefix {
	addrs, _ := net.InterfaceAddrs() // without them, only agents on loopback are beside the POP
	return parseNetworks(addrs)
}

func parseNetworks(addrs []net.Addr) (networks []netip.Prefix) {
	for _, a := range addrs {
		if n, err := netip.ParsePrefix(a.String()); err == nil {
			networks = append(networks, n)
		}
	}
	return networks
}

// sharesAddr reports whether a backend of another app has registered at the address of b.
func sharesAddr(snap *mesh.Snapshot, b mesh.Backend) bool {
	return mesh.Any(expiry.AtAddress(snap, b.Addr), func(other *mesh.Backend) bool {
		return other.Endpoint() == b.Endpoint() && other.App != b.App
	})
}

// Unregister deletes a registered backend if it has the address at, or any address if at is the zero
// value. It returns api.ErrNotFound or api.ErrConflict otherwise. A disabled backend stays, and fails until it expires.
func Unregister(tx *sqlite.Tx, id string, at netip.AddrPort) error {
	row, exists, err := tx.Get(sqlite.Backends, id)
	if err != nil {
		return err
	}
	_, registered, err := tx.Get(sqlite.Registrations, id)
	switch {
	case err != nil:
		return err
	case !exists:
		return api.NotFound("backend", id)
	case !registered:
		return fmt.Errorf("%w: backend %s is static (added by an operator), so an agent cannot unregister it", api.ErrConflict, id)
	}
	b, invalid := mesh.ParseBackend(row)
	isAtAddr := invalid == nil && b.Addr == netip.AddrPortFrom(at.Addr().Unmap(), at.Port()) // IPv4-mapped addresses are stored as IPv4
	if at.IsValid() && !isAtAddr {
		return fmt.Errorf("%w: backend %s is registered at another address, %s", api.ErrConflict, id, b.Addr)
	}
	if invalid == nil && outlastsItsAgent(&b) {
		return tx.Put(sqlite.Registrations, id, map[string]any{"failing": unregistered})
	}
	return deleteBackend(tx, id)
}

// unregistered is the failure of a disabled backend whose agent has ended. It keeps clients from the old address if
// an operator enables the backend before it has expired. Like mesh.Asleep, it is a state that rows store, so its words must not change.
const unregistered = "it has unregistered the backend"

// outlastsItsAgent reports whether an operator has disabled a backend. Its row must then stay, or the next
// registration would enable it.
func outlastsItsAgent(b *mesh.Backend) bool { return !b.Healthy && !b.Deleted }

// isRegistered reports whether an agent has registered a backend, and has not unregistered it.
func isRegistered(b *mesh.Backend) bool {
	return b.Registration != nil && b.Registration.Row().Failing != unregistered
}

// deleteBackend deletes the rows of a backend. If the default listener serves its app, it does so again when a backend returns.
func deleteBackend(tx *sqlite.Tx, id string) error {
	return agentMarks.KeepForBackend(tx, id, func() error { return tables.DeleteBackend(tx, id) })
}

// byPOP returns a context for changes that are not an operator's, for the history.
func byPOP(ctx context.Context) context.Context {
	return history.WithAuthor(ctx, history.Author{Via: history.ViaPOP})
}
