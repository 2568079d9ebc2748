// Package certstore loads the certificates in a directory, for services that terminate TLS, and reloads
// files that change.
//
//	store, err := certstore.Open("/etc/edgeproxy/certs", database, log)
//	go store.Run(ctx) // reloads changed files within two seconds
//	config := &tls.Config{GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
//		return store.GetCertificate(hello, []string{"www.example.com"})
//	}}
//
// The files are in the directory or in its direct subdirectories, as certbot, acme.sh, HAProxy and
// Kubernetes keep them. Their content determines which key and chain belong to a certificate, and
// which names it serves. Files and directories whose names begin with a dot are ignored.
//
// If a file is broken, half-written or does not match its key, the certificate that it contained
// before stays in use, and Problems returns the error. A handshake takes no lock and never waits
// for a file. An incomplete chain is a problem, but is served. SetOrdered adds certificates from
// other sources.
package certstore

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/disk"
	"github.com/rs/zerolog"
)

const (
	warnBefore   = 14 * 24 * time.Hour // before a certificate expires
	warnInterval = 24 * time.Hour      // between two warnings
	stableAge    = 2 * time.Second     // a younger file may change again without a new modification time
)

// Store holds the certificates of a directory and those from SetOrdered. Create it with Open or
// New.
type Store struct {
	dir      string
	log      zerolog.Logger
	now      func() time.Time
	index    atomic.Pointer[index]
	problems atomic.Pointer[[]Problem] // sorted by file

	mu      sync.Mutex // held during a scan, however long reading the files takes; guards the fields below
	finder  finder
	pairs   map[string]*pair
	ordered []*pair // from SetOrdered, sorted by name

	hasNewOrdered bool // since the last scan
}

// Problem describes what is wrong with a file. If the file contained a certificate before, that one
// stays in use.
type Problem struct {
	File    string // relative to the directory; "." for the directory itself
	Message string
}

// Info describes a certificate that is in use.
type Info struct {
	File      string // of the certificate, relative to the directory
	Names     []string
	Key       string // algorithm, such as "ECDSA P-256"
	NotAfter  time.Time
	NotBefore time.Time
	Issuer    string // name of the authority
}

// IssuerName returns the name of the authority that has signed a certificate, such as "Let's Encrypt".
func IssuerName(leaf *x509.Certificate) string {
	return cmp.Or(strings.Join(leaf.Issuer.Organization, " "), leaf.Issuer.CommonName)
}

// EndsSoon reports whether it is time to warn of the end of a certificate: in its last 14 days, or in the last
// quarter of its lifetime if that is shorter. Renewals are due before that.
func EndsSoon(notBefore, notAfter, now time.Time) bool {
	return notAfter.Sub(now) <= min(warnBefore, notAfter.Sub(notBefore)/4)
}

// Open loads the certificates in dir. It returns an error only if it cannot read the directory.
// Errors in files are in Problems. It skips the files that the POP keeps beside its database, whose path may be "".
func Open(dir, database string, log zerolog.Logger) (*Store, error) {
	s := newStore(dir, log, time.Now)
	s.finder.database = database
	if err := s.scan(nil); err != nil {
		return nil, fmt.Errorf("cannot load certificates: %w: set cert_dir to a directory that this user can read", err)
	}
	return s, nil
}

func newStore(dir string, log zerolog.Logger, now func() time.Time) *Store {
	s := &Store{dir: dir, log: log, now: now, pairs: map[string]*pair{}}
	s.index.Store(&index{})
	s.problems.Store(&[]Problem{})
	return s
}

// Reload loads new and changed files now.
func (s *Store) Reload() {
	_ = s.reload(nil) // Problems has the error
}

// reload is Reload. It adds all that it reads to watch, which may be nil. It returns an error if the system has refused to
// read a file or a directory.
func (s *Store) reload(watch *disk.Watch) error {
	err := s.scan(watch)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.report([]Problem{{File: ".", Message: withoutPath(err).Error()}}) // loaded certificates stay in use
	}
	return cmp.Or(err, s.finder.readErr)
}

// Problems returns the current problems, sorted by file.
func (s *Store) Problems() []Problem {
	return slices.Clone(*s.problems.Load())
}

// Info returns the certificates in use, sorted by file.
func (s *Store) Info() []Info {
	var all []Info
	for _, c := range s.index.Load().all {
		all = append(all, Info{File: c.file, Names: namesOf(c.cert.Leaf), Key: c.algorithm(),
			NotAfter: c.cert.Leaf.NotAfter, NotBefore: c.cert.Leaf.NotBefore, Issuer: IssuerName(c.cert.Leaf)})
	}
	return all
}

// scan loads new and changed files and publishes a new index if anything has changed. It returns an
// error if it cannot read the directory.
func (s *Store) scan(watch *disk.Watch) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var found []candidate
	var err error
	if s.dir != "" {
		s.finder.watch = watch
		if found, err = s.finder.find(s.dir, s.now()); err != nil {
			return err
		}
	}
	now := s.now()
	found = withoutCopies(found, s.pairs)
	changed := s.removeMissing(found)
	var problems []Problem
	for _, f := range found {
		p := s.pairs[f.file]
		if p == nil {
			p = &pair{file: f.file}
			s.pairs[f.file] = p
		}
		p.missing = false
		if p.load(f) {
			changed = true
			s.log.Info().Str("file", p.file).Strs("names", namesOf(p.active.cert.Leaf)).Time("not_after", p.active.cert.Leaf.NotAfter).Msg("certificate loaded")
		}
		if p.active != nil {
			changed = s.checkExpiry(p, now) || changed
		}
		problems = append(problems, p.problems(now)...)
	}
	for _, p := range s.ordered {
		changed = s.checkExpiry(p, now) || changed
		problems = append(problems, p.problems(now)...)
	}
	s.report(problems)
	s.hasNewOrdered = false
	if changed {
		s.index.Store(s.newIndexLocked())
	}
	return nil
}

// removeMissing removes certificates whose files are missing for the second time in a row: a file
// that is being replaced can be missing for a moment. It returns true if it has removed any.
func (s *Store) removeMissing(found []candidate) (changed bool) {
	exists := make(map[string]bool, len(found))
	for _, f := range found {
		exists[f.file] = true
	}
	for file, p := range s.pairs {
		switch {
		case exists[file]:
		case !p.missing:
			p.missing = true
		default:
			delete(s.pairs, file)
			if p.active != nil {
				s.log.Info().Str("file", file).Strs("names", namesOf(p.active.cert.Leaf)).Msg("certificate removed")
				changed = true
			}
		}
	}
	return changed
}

// report replaces the problems and logs the new ones.
func (s *Store) report(problems []Problem) {
	slices.SortFunc(problems, func(a, b Problem) int { return strings.Compare(a.File+a.Message, b.File+b.Message) })
	problems = slices.Compact(problems) // certificates can share a key file
	known := *s.problems.Load()
	for _, p := range problems {
		if !slices.Contains(known, p) {
			s.log.Warn().Str("file", filepath.Join(s.dir, p.File)).Str("problem", p.Message).Msg("certificate file has a problem")
		}
	}
	s.problems.Store(&problems)
}

// checkExpiry returns true if the certificate has become valid or invalid since the last check. It
// logs a warning if the certificate expires soon.
func (s *Store) checkExpiry(p *pair, now time.Time) (changed bool) {
	valid := p.active.isValid(now)
	changed, p.valid = valid != p.valid, valid
	s.warnExpiry(p, now)
	return changed
}

// warnExpiry logs a warning, at most once a day, if the certificate has expired or expires soon.
func (s *Store) warnExpiry(p *pair, now time.Time) {
	end := p.active.cert.Leaf.NotAfter
	if p.spareFor != nil || !EndsSoon(p.active.cert.Leaf.NotBefore, end, now) || !p.warning.Allow(now, warnInterval) {
		return
	}
	message := "certificate expires soon"
	if !now.Before(end) {
		message = "certificate has expired"
	}
	s.log.Warn().Str("file", p.file).Strs("names", namesOf(p.active.cert.Leaf)).Time("not_after", end).Msg(message)
}
