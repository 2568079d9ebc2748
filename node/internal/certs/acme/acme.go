// Package acme orders the certificates of services from a certificate authority, and shares them
// between the POPs.
//
//	m := acme.New(acme.Config{Node: "us-1", Directory: acme.LetsEncrypt}, pop, key, store, log)
//	m.Load() // before the first handshake
//	go m.Run(ctx)
//
// Each set of names has one replicated row, and one POP at a time places its order. The authority may send
// its checks of the names to any POP. So the challenges are in the row, from which ChallengeCertificate,
// ServeHTTP and the public DNS zones answer. The certificate is in the same row. Its private key is encrypted
// once for each POP, with the POP's own key. Unencrypted, it is only in memory.
//
// A POP with a DNS provider also writes the dns-01 challenges of its domains there, and orders them for all POPs.
//
// Several orders run at a time, and renewals start first. A name that fails is left out of the certificate and
// tried again. A valid certificate is served until another one has its names. Serving needs only the POP's own rows.
//
// Sites with the option on_demand_tls also get certificates for their customers' domains (domain_names.go).
//
// The package does not configure services and opens no listener.
package acme

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/dnsprovider"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/certs/certstore"
	"github.com/rs/zerolog"
	"golang.org/x/sync/semaphore"
)

// LetsEncrypt is the directory of the default authority.
const LetsEncrypt = "https://acme-v02.api.letsencrypt.org/directory"

// Config configures a Manager.
type Config struct {
	Node      string         // name of this POP
	Email     string         // at which the authority can contact the operator; "": none
	Directory string         // URL of the authority
	Authority *x509.CertPool // authorities for the TLS certificate of that URL; nil: the system's, or else Mozilla's
	Version   string         // of the program

	// EABKeyID and EABKey bind the POP's account to one that the operator has at the authority (external
	// account binding). EABKey is in base64url. "": no binding.
	EABKeyID, EABKey string

	DNS  *dnsprovider.Provider // nil: only the public zones answer dns-01 challenges
	Apps Apps                  // may be nil if no service has the option on_demand_tls
}

// Mesh is the part of the POP that this package needs. It is safe for concurrent use.
type Mesh interface {
	// Picture returns the current state of the mesh. ok is false while this POP waits for other POPs. If
	// the Snapshot is set then, its certificates are served, but nothing is written.
	Picture() (p Picture, ok bool)
	// Snapshot returns that of Picture, and costs much less.
	Snapshot() *mesh.Snapshot
	// Now returns the time of the mesh.
	Now() time.Time
	// Write writes rows, all of them or none.
	Write(ctx context.Context, c Change) error
}

// Picture is the state of the mesh at one moment, as this POP knows it. It is immutable.
type Picture struct {
	Snapshot         *mesh.Snapshot
	Keys             map[string]ed25519.PublicKey // of the POPs that may have private keys, by name
	Alive            []string                     // POPs that can place orders, this one included
	WithDNS          []string                     // those of Alive that have a DNS provider
	Failing          []string                     // those of Alive that report a fault, such as a full disk
	Away             []string                     // POPs that do not answer, but may come back
	HTTP             bool                         // this POP answers with ServeHTTP
	MixedDirectories bool                         // a POP of Alive may use another directory than this one
}

// Change is a set of rows to write.
type Change struct {
	Certs        []mesh.Cert                // without their Orders
	Orders       map[string]mesh.CertOrders // by the id of the certificate
	Keys         map[mesh.CertKey]string
	Renewals     map[string]time.Time // of certificates, by id
	NewDomain    string               // gets a row with only its name, unless it has one; "": none
	DeletedCerts []string             // ids
	DeletedKeys  []mesh.CertKey       // of certificates that were replaced

	unreadable []string // fingerprints of those DeletedKeys that this POP cannot decrypt
}

// delete adds the removal of a row and of its private keys.
func (c *Change) delete(p Picture, row mesh.Cert) {
	c.DeletedCerts = append(c.DeletedCerts, row.ID)
	c.DeletedKeys = slices.Concat(c.DeletedKeys, p.keyCopies(row.Chain), p.keyCopies(row.Orders.Previous))
}

// Identity is the key of this POP.
type Identity interface {
	Unseal([]byte) ([]byte, error)
	Derive(purpose string) []byte
}

// interval is the time between two checks of the rows.
const interval = time.Second

// Manager orders certificates. Make one with New. It is safe for concurrent use.
type Manager struct {
	cfg  Config
	mesh Mesh
	own  Identity
	log  zerolog.Logger

	held       *held
	services   atomic.Pointer[indexedServices]
	writeFails atomic.Bool // the last write has failed
	tasks      taskSet
	account    account
	lookup     func(ctx context.Context, names []string) string // lookupNames; tests replace it
	isPublic   func(ctx context.Context, name string) bool      // hasPublicAddress; tests replace it
	sleep      func(context.Context, time.Duration) bool        // loops.Sleep, while proofs propagate; tests replace it

	checkTimeout time.Duration // defaultCheckTimeout; tests shorten it

	onDemand

	// These are used by Run only, and by the task of a row while it runs.
	watches           map[string]*watch // by the row's id
	invalidPublicKeys map[string]bool   // POPs with invalid public keys
	deletedCopies     map[string]bool   // fingerprints of the keys of which this POP has deleted its copy
}

// onDemand has the parts of a Manager for custom domains.
type onDemand struct {
	asker        asker
	demands      *demands
	waiting      *semaphore.Weighted // handshakes
	domainKeys   domainKeys
	domainTasks  taskSet // apart from those of services, so that they take none of their places or pauses
	budget       budget
	renewalFault atomic.Value               // string: the result of domainSet.renewalFault
	firstCerts   atomic.Pointer[mesh.Certs] // as this POP had them at its start
	domains      domainSet
}

// New returns a Manager that orders nothing until Run. It puts the certificates into the store. If own is
// nil, it can decrypt none.
func New(cfg Config, m Mesh, own Identity, store *certstore.Store, log zerolog.Logger) *Manager {
	cfg.DNS = cmp.Or(cfg.DNS, &dnsprovider.Provider{})
	a := &Manager{cfg: cfg, mesh: m, own: own, log: log, held: &held{self: cfg.Node, own: own, store: store, log: log}, lookup: lookupNames,
		sleep: loops.Sleep, watches: map[string]*watch{}, invalidPublicKeys: map[string]bool{}, deletedCopies: map[string]bool{}}
	a.tasks.running, a.checkTimeout, a.isPublic = map[string]bool{}, defaultCheckTimeout, hasPublicAddress
	a.onDemand = onDemand{
		asker: asker{apps: cfg.Apps, sites: map[string]askedSite{}}, demands: newDemands(), waiting: semaphore.NewWeighted(maxWaiting),
		domainKeys:  domainKeys{opened: map[string]openedDomain{}, unreadable: map[string]bool{}},
		domainTasks: taskSet{running: map[string]bool{}},
		domains:     domainSet{byID: map[string]*domain{}, byKey: map[string]*domain{}, lost: map[string]lostChain{}},
	}
	return a
}

// Load puts the certificates of the current rows into the store. Run does that every second. Load is
// cheap if the rows have not changed.
func (m *Manager) Load() {
	if snap := m.mesh.Snapshot(); snap != nil {
		m.load(snap, m.mesh.Now())
	}
}

func (m *Manager) load(snap *mesh.Snapshot, now time.Time) *heldState {
	if m.firstCerts.Load() == nil {
		m.firstCerts.CompareAndSwap(nil, new(snap.Certs))
	}
	return m.held.load(snap, now)
}

// Run keeps the certificates up to date until ctx ends.
func (m *Manager) Run(ctx context.Context) error {
	tick := loops.NewTicker(interval)
	defer tick.Stop()
	defer m.tasks.Wait()
	defer m.domainTasks.Wait()
	for {
		m.step(ctx)
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// step does everything that is due now. What needs the network runs in the background.
func (m *Manager) step(ctx context.Context) {
	running := m.tasks.ids() // before the rows are read, so that they have the results of the other tasks
	maps.Copy(running, m.domainTasks.ids())
	p, ok := m.mesh.Picture()
	if p.Snapshot == nil {
		return
	}
	now := m.mesh.Now()
	state := m.load(p.Snapshot, now)
	if !ok {
		return
	}
	m.shareKeys(ctx, p, state)
	if row, found := p.obsoleteCert(m.cfg.Node, state, now); found && !running[row.ID] {
		_ = m.write(ctx, p.deletion(row))
	}
	m.recordIssuers(ctx, p, state, running, now)
	due := m.dueTasks(p, state, running, now)
	if !running[accountTask] && m.needsAccount(now) {
		due = append(due, task{id: accountTask, run: m.makeAccount})
	}
	started := m.tasks.start(ctx, due, startsPerStep, now)
	due = m.stepDomains(ctx, p, state.names, running, now)
	if !m.tasks.isPaused(now) {
		m.domainTasks.start(ctx, due, startsPerStep-started, now)
	}
}

// write writes rows. It logs the first of several errors, and the success after them. The next step
// tries again.
func (m *Manager) write(ctx context.Context, c Change) error {
	err := m.mesh.Write(ctx, c)
	if ctx.Err() != nil {
		return err
	}
	if failed := err != nil; m.writeFails.Swap(failed) != failed {
		if failed {
			m.log.Error().Err(err).Msg("cannot write certificate rows to the database")
		} else {
			m.log.Info().Msg("certificate rows can be written to the database again")
		}
	}
	return err
}

// currentRow returns a row as it is now. Others may have changed it while a task was running.
func (m *Manager) currentRow(row mesh.Cert) mesh.Cert {
	if p, _ := m.mesh.Picture(); p.Snapshot != nil {
		return p.cert(row.Names)
	}
	return row
}
