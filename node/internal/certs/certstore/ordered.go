package certstore

import (
	"crypto/tls"
	"slices"
	"strings"
	"time"

	"github.com/rs/zerolog"
)

// New returns a Store without a directory. It contains only what SetOrdered sets.
func New(log zerolog.Logger) *Store { return newStore("", log, time.Now) }

// Ordered is a certificate that does not come from a file.
type Ordered struct {
	Name string // shown instead of a file name
	Cert tls.Certificate
	// SpareFor, if it is not nil, makes this a spare certificate: it serves only these names, in lower
	// case, and only while no other valid certificate has them.
	SpareFor []string
}

// SetOrdered replaces the certificates that do not come from files. Cert.Leaf must be set in each.
func (s *Store) SetOrdered(all []Ordered) {
	s.mu.Lock()
	defer s.mu.Unlock()
	next, byName := make([]*pair, len(all)), map[string][]*pair{}
	for _, p := range s.ordered {
		byName[p.file] = append(byName[p.file], p)
	}
	for i, o := range all {
		same := func(p *pair) bool {
			return slices.Equal(p.spareFor, o.SpareFor) && slices.EqualFunc(p.active.cert.Certificate, o.Cert.Certificate, slices.Equal)
		}
		if known := slices.IndexFunc(byName[o.Name], same); known >= 0 {
			next[i] = byName[o.Name][known]
			continue
		}
		next[i] = &pair{file: o.Name, spareFor: o.SpareFor, active: &certificate{file: o.Name, cert: o.Cert}}
		next[i].valid = next[i].active.isValid(s.now())
		if o.SpareFor == nil {
			s.log.Info().Str("file", o.Name).Strs("names", o.Cert.Leaf.DNSNames).Time("not_after", o.Cert.Leaf.NotAfter).Msg("certificate loaded")
		}
	}
	slices.SortStableFunc(next, func(a, b *pair) int { return strings.Compare(a.file, b.file) })
	if !slices.Equal(next, s.ordered) {
		s.ordered, s.hasNewOrdered = next, true
		s.index.Store(s.newIndexLocked())
	}
}

// newIndexLocked returns an index of all certificates.
func (s *Store) newIndexLocked() *index {
	all := slices.Clone(s.ordered)
	for _, p := range s.pairs {
		all = append(all, p)
	}
	return newIndex(all)
}
