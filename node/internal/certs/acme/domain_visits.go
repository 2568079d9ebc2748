package acme

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/hex"
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// This file looks after the rows of custom domains. A step visits a domain only if its rows or the POPs have changed, or if
// its time has come.

const (
	maxVisits         = 500 // in one step; this also limits the keys that one write shares
	maxDomainFailures = 8   // orders, after which a row without a valid certificate is deleted
)

// domainSet has the rows of custom domains. Only Run uses it.
type domainSet struct {
	byID  map[string]*domain
	byKey map[string]*domain   // by the fingerprint of the last visit
	lost  map[string]lostChain // by ID

	// These are the inputs that byID follows.
	certs mesh.Certs
	names *serviceNames // nil before the first step
	pops  []string      // those with a public key, and then the living ones

	readableCopies    int // of this POP's keys
	hadUnreadableCopy bool
}

type domain struct {
	watch
	row     *mesh.Cert
	key     string    // fingerprint at the last visit
	visitAt time.Time // zero: at the next step
}

// lostChain is a row that has lost its valid certificate.
type lostChain struct {
	row mesh.Cert
	at  time.Time
}

// stepDomains does what is due for custom domains. It returns the tasks that need the network.
func (m *Manager) stepDomains(ctx context.Context, p Picture, names *serviceNames, running map[string]bool, now time.Time) []task {
	if m.domains.names == nil {
		m.budget.subtractEarlier(p.Snapshot.Certs, names, m.cfg.Node, now)
		m.domains.noteLost(*m.firstCerts.Swap(&mesh.Certs{}), p.Snapshot.Certs, names, now) // by the first merge
	}
	if m.followRows(p, names, now) {
		m.renewalFault.Store(m.domains.renewalFault())
	}
	if m.restoreChains(ctx, p, now) {
		return nil // the snapshot lacks these certificates
	}
	change, due := Change{Keys: map[mesh.CertKey]string{}}, m.asker.retests(names.sites, running)
	visited := m.domains.dueForVisit(now)
	for _, d := range visited {
		d.visitAt = now.Add(interval)
		if running[d.row.ID] {
			continue
		}
		if t, isDue := m.visit(p, d, &change, now); isDue {
			due = append(due, t)
		}
	}
	for _, key := range m.domainKeys.takeUnreadable() {
		m.deleteOwnCopy(key, &change)
	}
	if !m.writeKeys(ctx, change) {
		for _, d := range visited {
			d.visitAt = now.Add(settleTime)
		}
	}
	return due
}

// followRows updates the set with the rows, services and POPs of a step. It reports whether a row has changed.
func (m *Manager) followRows(p Picture, names *serviceNames, now time.Time) (hasChanged bool) {
	s, certs := &m.domains, p.Snapshot.Certs
	s.noteLost(s.certs, certs, names, now)
	for old, row := range certs.Since(s.certs) {
		hasChanged = true
		if row != nil && names.isDomainRow(row) {
			s.put(row)
		} else {
			m.forgetDomain(cmp.Or(row, old))
		}
	}
	for key := range certs.KeysSince(s.certs) {
		if d := s.byKey[key]; d != nil {
			d.visitAt = time.Time{}
		}
	}
	before := cmp.Or(s.names, names)
	if before != names && !maps.Equal(before.apps, names.apps) {
		for row := range certs.All() {
			if !names.isDomainRow(row) {
				m.forgetDomain(row)
			} else if s.byID[row.ID] == nil {
				s.put(row)
			}
		}
	}
	pops := slices.Concat(slices.Sorted(maps.Keys(p.Keys)), slices.Sorted(slices.Values(p.Alive)))
	if !slices.Equal(pops, s.pops) || len(before.sites) != len(names.sites) {
		for _, d := range s.byID {
			d.visitAt = now
		}
	}
	s.certs, s.names, s.pops = certs, names, pops
	return hasChanged
}

// noteLost remembers the domains that have lost their certificates since an earlier snapshot.
func (s *domainSet) noteLost(earlier, certs mesh.Certs, names *serviceNames, now time.Time) {
	for old, row := range certs.Since(earlier) {
		if hasChain(old) && !hasChain(row) && names.isDomainRow(old) {
			s.lost[old.ID] = lostChain{*old, now}
		}
	}
}

func (s *domainSet) put(row *mesh.Cert) {
	if s.byID[row.ID] == nil {
		s.byID[row.ID] = &domain{}
	}
	s.byID[row.ID].row, s.byID[row.ID].visitAt = row, time.Time{}
}

func (m *Manager) forgetDomain(row *mesh.Cert) {
	if d := m.domains.byID[row.ID]; d != nil {
		delete(m.domains.byID, row.ID)
		delete(m.domains.byKey, d.key)
	}
	m.domainKeys.forget(row.Names[0])
}

// restoreChains writes back the valid certificates that a merge has lost, and reports whether there are any. A POP that
// was cut off may have inserted the same row without a certificate, or deleted it as one that had none. A deletion on
// purpose also deletes the keys, which may arrive a little later. It deletes the keys of a lost certificate that has ended.
func (m *Manager) restoreChains(ctx context.Context, p Picture, now time.Time) bool {
	change := Change{Orders: map[string]mesh.CertOrders{}}
	for id, lost := range m.domains.lost {
		c, row := m.held.sealedCert(lost.row.Chain, p.Snapshot.Certs), p.Snapshot.Certs.Get(lost.row.Names...)
		switch {
		case c.sealed == "" || hasChain(row):
			delete(m.domains.lost, id)
		case !c.isValid(now) || c.key == lost.row.Orders.RevokedKey:
			_ = m.write(ctx, Change{DeletedKeys: p.keyCopies(c.chain)}) // the next step tries again
		case row != nil || now.Sub(lost.at) >= settleTime:
			lost.row.Challenges = nil
			change.Certs, change.Orders[id] = append(change.Certs, lost.row), lost.row.Orders
		}
	}
	if change.Certs != nil && m.write(ctx, change) == nil {
		m.log.Info().Int("domains", len(change.Certs)).Msg("certificates of custom domains written back after a merge had lost them")
	}
	return change.Certs != nil
}

// dueForVisit returns up to maxVisits domains. Those without a certificate come first, because visitors may wait.
func (s *domainSet) dueForVisit(now time.Time) (due []*domain) {
	for _, d := range s.byID {
		if !d.visitAt.After(now) {
			due = append(due, d)
		}
	}
	isNew := func(d *domain) bool { return d.row.Chain == "" && d.visitAt.IsZero() }
	slices.SortFunc(due, func(a, b *domain) int {
		switch {
		case isNew(a) == isNew(b):
			return a.visitAt.Compare(b.visitAt)
		case isNew(a):
			return -1
		}
		return 1
	})
	return due[:min(len(due), maxVisits)]
}

// visit adds the writes that a domain needs to change, and sets the time of its next visit. It returns a task if one is due.
func (m *Manager) visit(p Picture, d *domain, change *Change, now time.Time) (t task, isDue bool) {
	s, row := &m.domains, *d.row
	current := m.held.sealedCert(row.Chain, p.Snapshot.Certs)
	if current.key != d.key {
		delete(s.byKey, d.key)
		d.key, s.byKey[current.key] = current.key, d
	}
	if m.deletedCopies[current.key] { // the new copy may be unreadable too
		current, _ = m.openDomain(current)
	}
	isValid, isWanted := current.isValid(now), s.names.refusal(row.Names[0], p.Snapshot.Certs) == ""
	if isValid {
		m.shareDomainKey(p, current, change.Keys)
	}
	isGivenUp := !isWanted || row.Failures >= maxDomainFailures
	if !isValid && isGivenUp {
		d.visitAt = now.Add(time.Minute)
		if p.isResponsible(m.cfg.Node, row) && !p.isRunning(row, now) {
			change.delete(p, row)
		}
		return t, false
	}
	if !isWanted {
		d.visitAt = earliest(now.Add(day), current.leaf.NotAfter)
		return t, false
	}
	if d.hintAt.IsZero() {
		d.hintAt = lastHintTime(row.ID, now)
	}
	t, isDue = m.dueTask(p, s.names.neededDomain(row.Names[0]), row, current, &d.watch, now)
	d.visitAt = m.nextVisit(p, d, current, now)
	if !d.dueSince.IsZero() && m.isFirstOrder(row, current, now) && !m.budget.admits(now) {
		d.visitAt = m.budget.nextOrder()
		return t, false
	}
	return t, isDue
}

// nextVisit returns the first time at which a domain may need a task, unless its rows change.
func (m *Manager) nextVisit(p Picture, d *domain, current heldCert, now time.Time) time.Time {
	row := *d.row
	switch {
	case !d.dueSince.IsZero() || p.isRunning(row, now):
		return now.Add(interval)
	case !d.keylessSince.IsZero() || !d.foreignSince.IsZero():
		return now.Add(settleTime)
	}
	next := earliest(now.Add(day), nextOrder(row, current, replaceTime(row, current, time.Time{}), now))
	if current.isValid(now) {
		next = earliest(next, current.leaf.NotAfter)
	}
	if current.isValid(now) && p.isResponsible(m.cfg.Node, row) {
		next = earliest(next, d.hintAt.Add(day))
	}
	return next
}

// lastHintTime returns a time in the last day that follows from the ID of a row. So the requests for renewal times are
// spread over the day, and a restart causes none.
func lastHintTime(id string, now time.Time) time.Time {
	hash, _ := hex.DecodeString(id) // the snapshot has only IDs of eight bytes
	offset := time.Duration(binary.BigEndian.Uint64(hash) % uint64(day))
	return now.Add(-offset).Truncate(day).Add(offset)
}

func earliest(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}
