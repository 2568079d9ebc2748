package node

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/protocol"
	"github.com/edgeproxy/edgeproxy/internal/disk"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/datalayer"
	"github.com/edgeproxy/edgeproxy/node/internal/installation"
	"github.com/edgeproxy/edgeproxy/node/internal/readiness"
	"github.com/edgeproxy/edgeproxy/node/internal/upgrade"
	"github.com/rs/zerolog"
)

// process is what a POP has before its parts are built: its settings, its identity, its database and its sockets.
type process struct {
	opts          Options
	log           zerolog.Logger
	cfg           *config.Config                            // configuration at the start; settings that can change are kept where they are used
	latest        atomic.Pointer[config.Config]             // configuration at the last reload
	settingsError atomic.Pointer[error]                     // why the next start would fail; set by RejectSettings
	positions     atomic.Pointer[map[geo.Region]geo.Vector] // of the regions that the configuration places
	limits        readiness.WatchdogLimits

	started           time.Time
	previous          upgrade.State // from the process before this one
	readiness         *readiness.Readiness
	drainingProcesses upgrade.DrainingProcesses
	sockets           *socketSet
	addrs             Addrs

	lock            *installation.Lock
	installation    *installation.Installation
	self            mesh.POP // this POP as the configuration describes it
	db              datalayer.Database
	repairedAtStart []string // damage that was found and repaired when the database was opened
}

func newProcess(cfg *config.Config, opts Options, log zerolog.Logger) *process {
	p := &process{opts: opts, log: log, cfg: cfg, limits: readiness.DefaultWatchdogLimits}
	p.readiness = readiness.New(&p.db, opts.Inherited.Succeeds())
	p.sockets = newSockets(opts.Inherited, &p.previous, log)
	p.latest.Store(cfg)
	p.positions.Store(new(regionPositions(cfg)))
	return p
}

// logOf returns the log of a component.
func (p *process) logOf(component string) zerolog.Logger {
	return p.log.With().Str("component", component).Logger()
}

// openDatabase takes the lock, finds this POP's name and opens the database.
func (p *process) openDatabase(ctx context.Context) (err error) {
	cfg := p.cfg
	var lockErr error // why there is no lock; ignored if the directory is read-only
	p.lock, lockErr = installation.AcquireLock(cfg.DBPath)
	if errors.Is(lockErr, installation.ErrLocked) {
		return lockErr
	}
	if err := installation.Rejoin(cfg.DBPath, cfg.Drain, p.opts.Inherited.IsFromSystemd()); err != nil {
		return err
	}
	if p.installation, err = installation.Open(cfg, p.opts.Now()); err != nil {
		return err
	}
	p.self = selfPOP(cfg, p.installation.Node)
	data := &datalayer.Layer{}
	if data.Store, err = p.openStore(ctx); err != nil {
		return err
	}
	p.db.Replace(data)
	if data.Store.ReadOnly() {
		p.log.Warn().Str("db", cfg.DBPath).Msg("database is read-only: clients are served, changes are rejected")
	}
	if installation.MountedAlone(cfg.DBPath) {
		p.log.Warn().Str("db", cfg.DBPath).Msg("the database is mounted as a single file, so this POP does not see changes made outside the container; mount the directory")
	}
	return p.saveIdentity(lockErr)
}

// saveIdentity writes the name of this POP to the lock file and to its own file. Errors are
// ignored only if the database is read-only, or if the disk fails and the file has the name already.
func (p *process) saveIdentity(lockErr error) error {
	errs := []error{lockErr}
	if lockErr == nil {
		errs = append(errs, p.lock.SetHolder(p.installation.Node))
	}
	err := errors.Join(append(errs, p.installation.SaveIfNeeded(p.db.Store().ReadOnly()))...)
	if err != nil && p.db.Store().ReadOnly() {
		p.log.Warn().Err(err).Msg("cannot write files next to the read-only database: the POP runs without a lock file, and gets a new name at every start")
		return nil
	}
	if lockErr == nil && p.installation.HasRun() && disk.IsFault(err) {
		return nil // the replica saves the file before its first write
	}
	return err
}

func (p *process) listenAddr() string { return p.addrs.Listen }

func (p *process) reservedAddrs() map[string]string { return p.addrs.purposes() }

// purposes returns the purpose of each address that is set.
func (own Addrs) purposes() map[string]string {
	all := map[string]string{own.Listen: `default listener (listen_addr), which the setting "listen_addr: off" closes`,
		own.API: "API (api_addr)", own.Gossip: "membership (gossip_addr)", own.Sync: "record stream (sync_addr)", own.DNS: "DNS server (dns_addr)"}
	delete(all, "")
	return all
}

// recentChanges returns the changes within a duration before now, the latest first.
func (p *process) recentChanges(ctx context.Context, within time.Duration) ([]history.Change, error) {
	return p.db.Store().Changes(ctx, sqlite.ChangeQuery{Since: p.meshTime().Add(-within).UnixMilli()})
}

// popRegions returns the region of each POP that this one has seen, by name.
func (p *process) popRegions() map[string]string {
	regions := map[string]string{p.self.Node: string(p.self.Region)}
	pops := p.db.POPs()
	for _, peer := range slices.Concat(pops.Peers, pops.Absent) {
		regions[peer.Name] = string(peer.Region)
	}
	return regions
}

// olderPOPs implements tables.Older.
func (p *process) olderPOPs() []string { return p.db.POPs().Below(protocol.Current) }

// unsynced returns an error while this POP waits for the rows of the others.
func (p *process) unsynced() error {
	if r := p.db.Replication(); r != nil {
		return r.Unsynced()
	}
	return nil
}

// popNames returns the names of the POPs that are in the mesh or expected back, sorted.
func (p *process) popNames() []string {
	pops := p.db.POPs()
	names := append([]string{p.self.Node}, pops.Missing...)
	for _, peer := range pops.Peers {
		names = append(names, peer.Name)
	}
	return slices.Sorted(slices.Values(names))
}

// meshTime returns mesh time, or this machine's time without a mesh.
func (p *process) meshTime() time.Time {
	if m := p.db.Replication(); m != nil {
		return m.Now()
	}
	return p.opts.Now()
}

// configuredPOP returns this POP as its configuration describes it, which needs no mesh.
func (p *process) configuredPOP() poplist.POP {
	return poplist.POP{Name: p.self.Node, Region: p.self.Region, Position: p.self.Position,
		Addr: p.cfg.AdvertiseAddr, PublicAddrs: p.cfg.PublicAddrs, NameServer: len(p.cfg.PublicZones) > 0}
}

func (p *process) connectTimeout() time.Duration { return p.latest.Load().ConnectTimeout }
