package admin

import (
	"context"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/certs"
	"github.com/edgeproxy/edgeproxy/node/internal/datalayer"
	"github.com/edgeproxy/edgeproxy/node/internal/dns"
	"github.com/edgeproxy/edgeproxy/node/internal/links"
	"github.com/edgeproxy/edgeproxy/node/internal/listeners"
	"github.com/edgeproxy/edgeproxy/node/internal/meshwide"
	"github.com/edgeproxy/edgeproxy/node/internal/readiness"
	"github.com/edgeproxy/edgeproxy/node/internal/registry"
	"github.com/edgeproxy/edgeproxy/node/internal/replication"
	"github.com/edgeproxy/edgeproxy/node/internal/replication/pops"
	"github.com/edgeproxy/edgeproxy/node/internal/sleepers"
	"github.com/edgeproxy/edgeproxy/node/internal/status/alerts"
	"github.com/edgeproxy/edgeproxy/node/internal/status/connections"
	"github.com/edgeproxy/edgeproxy/node/internal/status/events"
	"github.com/edgeproxy/edgeproxy/node/internal/status/failures"
	"github.com/edgeproxy/edgeproxy/node/internal/status/losses"
	"github.com/edgeproxy/edgeproxy/node/internal/status/warnings"
	"github.com/edgeproxy/edgeproxy/node/internal/upgrade"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/wg/overlay"
)

// Parts are the parts of a running POP that the API reads and changes, beside those in Config.
type Parts struct {
	Process Process
	Self    poplist.POP // this POP as its configuration describes it
	DB      *datalayer.Database

	Mesh      *replication.Admin
	POPs      *pops.POPs
	Confirmer *datalayer.Confirmer
	Tokens    *Tokens
	Overlay   *overlay.Overlay
	Links     *links.Links

	Listeners    *listeners.Listeners
	Certificates *certs.Certificates
	DNS          *dns.Server // nil if DNS is off
	DNSRecords   dns.Records
	ClientRules  *meshwide.ClientRules
	RateLimits   *meshwide.RateLimits
	Purges       *meshwide.Purges
	Unconfirmed  *registry.Hold
	Sleepers     *sleepers.Sleepers

	Readiness    *readiness.Readiness
	Draining     *upgrade.DrainingProcesses
	Loads        *connections.Loads
	Connections  *connections.Connections
	Feed         *events.Feed
	Losses       *losses.Monitor
	Keeper       *failures.Keeper
	Warnings     *warnings.Tracker
	PastWarnings *connections.Past
	Alerts       *alerts.Alerts
}

// Process is the process of a running POP, with its settings.
type Process interface {
	// Describe sets the version, the process ID, the start time and the addresses of the API and DNS.
	Describe(st *api.Status)
	// Settings returns the settings in use, without secrets.
	Settings() []api.Setting
	// RelayedCountries returns the value of that field of api.Zones.
	RelayedCountries() ([]string, error)
	// Leave makes the POP leave the mesh. It returns before the POP has stopped.
	Leave(ctx context.Context) error
	// Upgrade starts a successor. It returns before that serves, or api.ErrConflict if no upgrade is possible.
	Upgrade(ctx context.Context) (api.Upgrade, error)
}

// Running is the Admin of a running POP. It adds what only such a POP knows, and waits until changes apply to its
// listeners. It is safe for concurrent use.
type Running struct {
	Admin
	Parts Parts
}

// NewRunning returns the operations on a POP. All fields of cfg must be set, except NoMarks.
func NewRunning(cfg Config, router *route.Router, parts Parts) *Running {
	return &Running{New(cfg, router, parts.DB), parts}
}

// Status implements api.POP.
func (r *Running) Status(ctx context.Context) (api.Status, error) {
	st, err := r.Admin.Status(ctx)
	if err != nil {
		return st, err
	}
	r.Parts.Process.Describe(&st)
	st.Listen = r.cfg.Listen
	st.Reasons = append(st.Reasons, r.Parts.Readiness.NotReady()...)
	st.Ready, st.State = len(st.Reasons) == 0, string(r.Parts.Readiness.State())
	st.Connections = r.cfg.Server.Active() + r.Parts.Draining.Active()
	st.Bindings, st.AwaitingStart = r.router.Bindings(), r.router.Waiters().OwnClients()
	st.Faults, st.Certs = r.cfg.Faults(), r.Parts.Certificates.List()
	if r.Parts.DB.Replication() != nil {
		if st.MeshStatus, err = r.Parts.DB.Replication().Status(ctx); err != nil {
			st.Reasons = append(st.Reasons, "records: "+err.Error())
		}
		st.Overlay = r.Parts.Overlay.Summary(time.Now())
	}
	if len(r.Parts.DNSRecords.Zones) > 0 && !r.cfg.Countries.HasPositions() {
		st.Geo.Hint = warnings.CityFileHint(r.Parts.DB.POPs())
	}
	st.Warnings, st.Advice = r.Parts.Warnings.List()
	return st, nil
}

// Services implements api.POP. It adds the connections and faults that only a running POP
// knows.
func (r *Running) Services(ctx context.Context) ([]api.Service, error) {
	all, err := r.Admin.Services(ctx)
	faults, open := r.cfg.Faults(), r.cfg.Server.ServiceConnections()
	for i := range all {
		s := &all[i]
		s.Connections = open[s.App]
		if mesh.Mode(s.Mode) == mesh.TLSTerminate {
			s.CertUntil = r.Parts.Certificates.FirstEnd(mesh.OwnNames(s.SNI, s.Cert))
		}
		for _, f := range faults {
			if f.App == s.App {
				s.Faults = append(s.Faults, f)
			}
		}
	}
	return all, err
}

// SetService implements api.POP. It returns when the change holds for new connections to this POP.
func (r *Running) SetService(ctx context.Context, app string, set api.ServicePatch) (api.Service, error) {
	s, err := r.Admin.SetService(ctx, app, set)
	r.Parts.Listeners.CatchUp(ctx)
	for _, f := range r.Parts.Listeners.Faults() {
		if err == nil && f.App == app && f.Kind != mesh.FaultOrderPending {
			s.Warnings = append(s.Warnings, f.String())
		}
	}
	return s, err
}

// DeleteService implements api.POP. It returns when this POP has stopped listening for the service.
func (r *Running) DeleteService(ctx context.Context, app string, isForced bool) error {
	defer r.Parts.Listeners.CatchUp(ctx)
	return r.Admin.DeleteService(ctx, app, isForced)
}

// DeleteApp implements api.POP. It returns when this POP has stopped listening for the service.
func (r *Running) DeleteApp(ctx context.Context, app string) (api.DeletedApp, error) {
	defer r.Parts.Listeners.CatchUp(ctx)
	return r.Admin.DeleteApp(ctx, app)
}

// SetClientRule adds or replaces a rule, and says what that does to clients.
func (r *Running) SetClientRule(ctx context.Context, set api.ClientRule) (api.ClientRule, error) {
	effects := r.WatchEffects()
	v, err := r.SetRule(ctx, r.Parts.ClientRules, set)
	if err == nil {
		var warnings []string
		warnings, v.Notes = effects()
		v.Warnings = append(v.Warnings, slices.DeleteFunc(warnings, func(text string) bool { return slices.Contains(v.Warnings, text) })...)
	}
	return v, err
}

// Load returns the connections of each POP and each backend. It also works for a POP without a mesh.
func (r *Running) Load(ctx context.Context) (api.Load, error) {
	list, err := r.Backends(ctx)
	if err != nil {
		return api.Load{}, err
	}
	return r.Parts.Loads.With(list.Backends), nil
}
