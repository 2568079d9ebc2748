// Package files serves the directories of the backends that have the option files, each at its loopback address.
//
//	s := files.New(cfg, router, gates, log)
//	s.Start(inherited, checkDescriptors) // returns when the ports are open
//	go s.Run(ctx)      // follows the rows after each Signal, and the directories each second
//	s.Close()          // then Wait, for the answers that have begun
//
// To the rest of the mesh such a backend is an ordinary one. Its port is closed while its directory cannot be served,
// so the backend is down, and a fault says why. Package fileserver answers the requests, and checks each of them.
//
// The same check of paths decides which Unix sockets may be backends: see sockets.go. Package php serves a directory with scripts.
package files

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/internal/sys"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/files/fileserver"
	"github.com/edgeproxy/edgeproxy/proxy/backlog"
	"github.com/rs/zerolog"
)

const (
	checkInterval   = time.Second
	checkTimeout    = 2 * time.Second  // of a directory, which may be on a network file system
	privateInterval = 10 * time.Second // between two readings of the private directories
)

// Servers are the file servers of a POP. They are safe for concurrent use.
type Servers struct {
	router           mesh.SnapshotSource
	gates            *backlog.Gates
	checkDescriptors func() error
	log, sampledLog  zerolog.Logger
	phpLog           zerolog.Logger // sampled by itself, so that a noisy script hides no other line
	memory           *fileserver.Memory
	served           sync.Map // a copy of open for requests, because mu may wait for a file system
	wakeup           chan struct{}
	access           atomic.Pointer[fileserver.Access]
	socketRoots      atomic.Pointer[fileserver.Access]
	phpSockets       atomic.Pointer[fileserver.Access] // socketRoots and phpRoots
	accepted         atomic.Pointer[[]string]          // the setting php_htaccess_accepted
	defaultCheck     atomic.Pointer[mesh.Check]        // the setting health_check
	restrictions     atomic.Pointer[restrictions]
	faults           atomic.Pointer[[]mesh.Fault]
	connections      sync.WaitGroup // and the goroutines that accept them
	descriptors      atomic.Int64   // one for each connection, and one for each request's file or php-fpm

	mu           sync.Mutex
	started, cfg *config.Config // at the start, whose database is in use, and at the last reload
	roots        *fileserver.Access
	privateAt    time.Time // when access was made
	running      bool      // between Start and Close, but not during an upgrade
	snap         *mesh.Snapshot
	wanted       []*mesh.Backend // of snap
	open         map[portKey]*port
	checks       map[string]chan error // by directory, until they have ended
}

// portKey identifies a port. Another backend at the same address does not take over its connections.
type portKey struct {
	id   string
	addr netip.AddrPort
}

// New returns servers without open ports.
func New(cfg *config.Config, router mesh.SnapshotSource, gates *backlog.Gates, log zerolog.Logger) *Servers {
	s := &Servers{started: cfg, router: router, gates: gates, log: log.With().Str("component", "files").Logger(),
		wakeup: make(chan struct{}, 1), open: map[portKey]*port{}, checks: map[string]chan error{}}
	s.memory, s.sampledLog = fileserver.NewMemory(), s.log.Sample(&zerolog.BurstSampler{Burst: 10, Period: time.Second})
	s.phpLog = s.log.Sample(&zerolog.BurstSampler{Burst: 10, Period: time.Second})
	s.faults.Store(new([]mesh.Fault))
	s.Configure(cfg)
	return s
}

// Configure applies the settings file_roots, socket_roots, php_link_roots, php_htaccess, php_htaccess_accepted and health_check.
func (s *Servers) Configure(cfg *config.Config) {
	s.accepted.Store(&cfg.PHPHtaccessAccepted)
	check, _ := mesh.ParseCheck(cfg.HealthCheck) // an invalid one has no path
	s.defaultCheck.Store(&check)
	s.socketRoots.Store(fileserver.NewAccess(cfg.SocketRoots))
	s.phpSockets.Store(fileserver.NewAccess(slices.Concat(cfg.SocketRoots, phpRoots)))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cfg, s.roots, s.privateAt = cfg, fileserver.NewAccess(cfg.FileRoots).ForPHP(cfg.PHPLinkRoots, cfg.PHPHtaccess), time.Time{}
	s.reconcileLocked(nil)
}

// privatePaths returns the files and directories of a POP that no client may get.
func privatePaths(cfg *config.Config) []string {
	paths := append(cfg.SecretFiles(), cfg.DBPath, cfg.File, cfg.CertDir, os.Getenv("CREDENTIALS_DIRECTORY"))
	entries, _ := os.ReadDir(filepath.Dir(cfg.DBPath)) // if it fails, the directory is private all the same
	for _, e := range entries {
		if rest, ok := strings.CutPrefix(e.Name(), filepath.Base(cfg.DBPath)); ok && !e.IsDir() {
			paths = append(paths, cfg.DBPath+rest)
		}
	}
	return slices.DeleteFunc(paths, func(path string) bool { return path == "" })
}

// Start opens the ports. It takes those that the process before this one has passed on out of inherited.
// The servers open no file while checkDescriptors returns an error.
func (s *Servers) Start(inherited map[string][]*net.TCPListener, checkDescriptors func() error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running, s.checkDescriptors = true, checkDescriptors
	s.reconcileLocked(inherited)
}

// Signal makes Run read the rows again soon.
func (s *Servers) Signal() { loops.Wake(s.wakeup) }

// Run keeps the ports equal to the rows and the directories until ctx ends. The ports stay open.
func (s *Servers) Run(ctx context.Context) {
	every := loops.NewTicker(checkInterval)
	defer every.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.wakeup:
		case <-every.C:
		}
		s.CatchUp()
	}
}

// CatchUp returns when the ports and the faults follow the router's snapshot.
func (s *Servers) CatchUp() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reconcileLocked(nil)
}

func (s *Servers) reconcileLocked(inherited map[string][]*net.TCPListener) {
	if !s.running {
		return
	}
	if snap := s.router.Snapshot(); snap != s.snap {
		s.snap, s.wanted = snap, directoriesAt(snap, snap.Self.Node)
	}
	errs := make([]error, len(s.wanted))
	usable := map[portKey]bool{}
	for i, b := range s.wanted {
		if errs[i] = checkRow(b, s.wanted, i); errs[i] == nil {
			errs[i] = s.checkLocked(b.Files)
		}
		usable[portKey{b.ID, b.Addr}] = errs[i] == nil
	}
	for key, p := range s.open {
		if !usable[key] {
			p.close()
			delete(s.open, key)
			s.served.Delete(key)
		}
	}
	var faults []mesh.Fault
	for i, b := range s.wanted {
		if errs[i] == nil {
			errs[i] = s.serveLocked(b, inherited)
		}
		if errs[i] != nil && b.Healthy { // without an app: DNS would leave this POP out, although it can use the other copies
			f := mesh.NewFault("", "", faultText(b, errs[i]))
			f.POP, f.Kind, f.Backend = s.snap.Self.Node, mesh.FaultDirectory, b.ID
			faults = append(faults, f)
		}
	}
	s.faults.Store(&faults)
	for _, p := range s.open {
		s.findProblem(p)
	}
}

// checkLocked checks a directory. One that hangs keeps one goroutine, and delays only the first check.
func (s *Servers) checkLocked(dir string) error {
	if time.Since(s.privateAt) > privateInterval {
		private := append(privatePaths(s.started), privatePaths(s.cfg)...)
		slices.Sort(private)
		s.access.Store(s.roots.Except(slices.Compact(private)))
		s.privateAt = time.Now()
	}
	errHangs := errors.New("its file system does not answer; check the mount")
	if result := s.checks[dir]; result != nil && len(result) == 0 {
		return errHangs
	}
	result, access := make(chan error, 1), s.access.Load()
	s.checks[dir] = result
	go func() { result <- access.Check(dir) }()
	select {
	case err := <-result:
		delete(s.checks, dir)
		return err
	case <-time.After(checkTimeout):
		return errHangs
	}
}

// isOwn reports whether a backend's directory or socket is on this machine.
func (s *Servers) isOwn(b *mesh.Backend) bool {
	return b.At == "" || b.At == s.router.Snapshot().Self.Node
}

// checkOwn checks the directory of a backend, unless another POP serves it.
func (s *Servers) checkOwn(b *mesh.Backend) error {
	if !s.isOwn(b) {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.checkLocked(b.Files)
}

// CheckAllowed returns a *mesh.FieldError if a backend has a directory of this POP that it must not serve. One that is
// missing or unreadable is allowed, and is down until that is mended.
func (s *Servers) CheckAllowed(b *mesh.Backend) error {
	if err, forbidden := errors.AsType[*fileserver.ForbiddenError](s.checkOwn(b)); forbidden {
		return &mesh.FieldError{Field: "files", Message: "cannot serve " + b.Files + ": " + err.Error()}
	}
	return nil
}

// Descriptors returns the number of file descriptors that connections and their files hold.
func (s *Servers) Descriptors() int64 { return s.descriptors.Load() }

// Warning returns why this POP cannot serve the directory of an enabled backend now, or "".
func (s *Servers) Warning(b *mesh.Backend) string {
	if err := s.checkOwn(b); err != nil && b.Healthy {
		return faultText(b, err)
	}
	return ""
}

// Faults returns a fault for each enabled backend whose directory is not served.
func (s *Servers) Faults() []mesh.Fault { return *s.faults.Load() }

func faultText(b *mesh.Backend, err error) string {
	return fmt.Sprintf("backend %s cannot serve %s: %v", mesh.Shorten(b.ID, 60), mesh.Shorten(b.Files, 60), err)
}

// FaultOf returns the text of the fault about the directory that the POP self uses for a backend, or "".
func FaultOf(b *mesh.Backend, self string, faults []mesh.Fault) string {
	for _, f := range faults {
		if f.Kind == mesh.FaultDirectory && f.Backend == b.ID && f.POP == cmp.Or(b.At, self) {
			return f.Error
		}
	}
	return ""
}

// Freeze stops opening and closing ports until Unfreeze. It returns copies of the sockets by address, for the successor.
func (s *Servers) Freeze() (map[string]*os.File, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = false
	sockets := map[string]*os.File{}
	for key, p := range s.open {
		socket, err := sys.CopyDescriptor(p.listener)
		if err != nil {
			return sockets, err
		}
		sockets[key.addr.String()] = socket
	}
	return sockets, nil
}

// Unfreeze makes the ports follow the rows again.
func (s *Servers) Unfreeze() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = true
	s.reconcileLocked(nil)
}

// Close closes the ports. The answers that have begun go on. It is safe to call twice.
func (s *Servers) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = false
	for _, p := range s.open {
		p.close()
	}
	clear(s.open)
	s.served.Clear()
}

// Wait returns when the last answer after Close has ended, after limit, or when aborted is closed.
func (s *Servers) Wait(limit time.Duration, aborted <-chan struct{}) {
	ended := make(chan struct{})
	go func() {
		s.connections.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-aborted:
	case <-time.After(limit):
	}
}
