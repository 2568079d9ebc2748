package acme

import (
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/mholt/acmez/v3/acme"
	"golang.org/x/net/idna"
)

// ErrNoCertificate means that no ordered certificate has the name that an operator gave.
var ErrNoCertificate = errors.New("no certificate from ACME has this name")

// ErrShared means that a name has no certificate of its own, because the wildcard of another service serves it.
var ErrShared = errors.New("the name shares the wildcard certificate of another service")

// ErrNotReplaced means that a certificate that Revocation.Previous selects is the only one for a name.
var ErrNotReplaced = errors.New("no newer certificate has replaced the previous one")

// Status describes the certificate that a service needs, and its orders.
type Status struct {
	Names    []string          // of the service
	Apps     []string          // whose services have these names, or only names that this wildcard has
	Leaf     *x509.Certificate // nil if there is none yet
	Missing  []string          // those of Names that Leaf lacks
	Revoked  bool
	IsDomain bool      // it is a custom domain, and Apps are the sites that ask for those
	Step     string    // what the order does now; "" if none runs or is due
	Problem  string    // why the last order failed; "" if it did not
	Next     time.Time // of the next order; zero if there is a Step
}

// List returns the certificates that services need, of an app or with a host name, or all if name is "". It returns
// a custom domain only by its name.
func (m *Manager) List(name string) (all []Status) {
	p, _ := m.mesh.Picture()
	if p.Snapshot == nil {
		return nil
	}
	now := m.mesh.Now()
	state := m.stateFor(name, p, m.held.load(p.Snapshot, now))
	for _, needed := range state.needed {
		if !needed.matches(name) {
			continue
		}
		row := p.cert(needed.names)
		current := state.chains[row.Chain]
		s := Status{Names: needed.names, Apps: needed.apps, Leaf: current.leaf, Missing: missingNames(current.leaf, needed.names),
			IsDomain: needed.isDomain, Problem: row.Problem, Revoked: current.leaf != nil && current.key == row.Orders.RevokedKey}
		switch next := nextOrder(row, current, replaceTime(row, current, time.Time{}), now); {
		case p.isRunning(row, now) && len(row.Challenges) > 0:
			s.Step = p.checkStep(row) + describeChallenges(row.Challenges)
		case p.isRunning(row, now):
			s.Step = "POP " + row.POP + " orders the certificate"
		case !now.Before(next) && needed.isDomain && m.isFirstOrder(row, current, now) && m.budget.nextOrder().After(now):
			s.Step = "waiting for its turn, because the certificate authority limits the number of new certificates"
		case !now.Before(next):
			s.Step = "waiting for a POP to order the certificate"
		default:
			s.Next = next
		}
		if current.lacksKey() && s.Problem == "" {
			s.Problem = "this POP lacks the certificate's private key; it orders a new certificate within an hour unless another POP sends the key"
		}
		all = append(all, s)
	}
	return all
}

// matches reports whether name is "", one of the apps, or a host name that the certificate is for.
func (w neededCert) matches(name string) bool {
	return name == "" || slices.Contains(w.apps, name) || hasName(w.names, name)
}

// isSharedBy reports whether name is the app or a host name of another service that this wildcard serves.
func (w neededCert) isSharedBy(name string) bool {
	isOwn := name == "" || slices.Contains(w.names, name)
	return !isOwn && slices.ContainsFunc(w.covered, func(c neededCert) bool { return c.matches(name) })
}

// hasName reports whether one of the patterns is good for a name as people type it.
func hasName(patterns []string, name string) bool {
	name = ASCIIName(name)
	return slices.ContainsFunc(patterns, func(pattern string) bool { return covers(pattern, name) })
}

// ASCIIName returns a host name that people have typed as rows and handshakes have it: in lower case, and in Punycode.
func ASCIIName(name string) string {
	name = strings.ToLower(strings.TrimSuffix(strings.TrimSpace(name), "."))
	if ascii, err := idna.Lookup.ToASCII(name); err == nil {
		return ascii
	}
	return name
}

// checkStep returns the first words of Status.Step for a row with challenges. The row does not say when a wait has ended.
func (p *Picture) checkStep(row mesh.Cert) string {
	if slices.Contains(p.WithDNS, row.POP) && slices.ContainsFunc(row.Challenges, isDNS01) {
		return fmt.Sprintf("POP %s waits up to %.0f s for its DNS records to propagate, and then proves ", row.POP, providerWait(row).Seconds())
	}
	return "the certificate authority checks "
}

func describeChallenges(all []mesh.Challenge) string {
	var texts []string
	for _, c := range all {
		texts = append(texts, c.Name+" by "+c.Type)
	}
	return mesh.Shorten(strings.Join(texts, ", "), maxProblem)
}

// Renew makes the POPs order the certificates that List(name) returns now, whatever pause or limit holds. If an
// order has failed, it is tried again. If one is running, no second one follows. Renew does not wait.
// It returns ErrShared, and orders nothing, for a service that only shares a wildcard.
func (m *Manager) Renew(ctx context.Context, name string) error {
	p, state, err := m.readRows()
	if err != nil {
		return err
	}
	state = m.stateFor(name, p, state)
	now, found, orders := m.mesh.Now(), false, map[string]mesh.CertOrders{}
	for _, needed := range state.needed {
		if !needed.matches(name) {
			continue
		}
		if needed.isSharedBy(name) {
			return ErrShared
		}
		found = true
		row := p.cert(needed.names)
		current := state.chains[row.Chain]
		if p.isRunning(row, now) || row.Started.IsZero() && current.leaf == nil {
			continue
		}
		if row.Orders.Requested = requestTime(row, now); row.Failures == 0 || current.der == nil {
			row.Orders.ReplaceKey = current.key
		}
		orders[row.ID] = row.Orders
	}
	if !found {
		return ErrNoCertificate
	}
	return m.mesh.Write(ctx, Change{Orders: orders})
}

// requestTime returns the time to write for an operator's request. It is after the last order, even if the time
// of that order's POP was a little ahead.
func requestTime(row mesh.Cert, now time.Time) time.Time {
	return slices.MaxFunc([]time.Time{now, unlessFuture(row.Started, now), unlessFuture(row.Ended, now)}, time.Time.Compare).Add(time.Millisecond)
}

// ReplaceAll makes the POPs replace every certificate by one with a new private key. One that no service needs
// now is replaced when a service needs it again. ReplaceAll does not wait.
func (m *Manager) ReplaceAll(ctx context.Context) error {
	p, _, err := m.readRows()
	if err != nil {
		return err
	}
	orders := map[string]mesh.CertOrders{}
	for row := range p.Snapshot.Certs.All() {
		if leaf, err := parseLeaf(row.Chain); err == nil {
			requested := row.Orders
			requested.Requested, requested.ReplaceKey = requestTime(*row, m.mesh.Now()), fingerprint(leaf)
			orders[row.ID] = requested
		}
	}
	return m.mesh.Write(ctx, Change{Orders: orders})
}

// Revocation says which certificates to revoke, and why.
type Revocation struct {
	Name        string // an app, or a host name of the certificates
	Previous    bool   // only those that other certificates have replaced
	Compromised bool   // somebody else has their private keys
}

// Revoke asks the authority to revoke the valid certificates with a name, and returns them. The POPs then
// replace those that services need, and delete the others. With an error, it returns those that were revoked
// before.
func (m *Manager) Revoke(ctx context.Context, r Revocation) (revoked []*x509.Certificate, err error) {
	p, state, err := m.readRows()
	if err != nil {
		return nil, err
	}
	state, names := m.stateFor(r.Name, p, state), []string{r.Name}
	for _, needed := range neededCerts(p.Snapshot) { // a service that a wildcard serves may still have a certificate of its own
		if slices.Contains(needed.apps, r.Name) {
			names = append(names, needed.names...)
		}
	}
	for _, row := range state.rows {
		for _, chain := range []string{row.Orders.Previous, row.Chain} {
			c, inUse := state.chains[chain], chain == row.Chain && state.needs(row)
			if c.leaf == nil || m.mesh.Now().After(c.leaf.NotAfter) || c.key == row.Orders.RevokedKey || inUse && r.Previous ||
				!slices.ContainsFunc(names, func(name string) bool { return hasName(c.leaf.DNSNames, name) }) {
				continue
			}
			if only := p.servedOnlyBy(c.leaf, state); r.Previous && len(only) > 0 {
				return revoked, fmt.Errorf("%w for %s: run \"edgeproxy cert renew\" before you revoke it, or leave out --previous", ErrNotReplaced, strings.Join(only, ", "))
			}
			if err := m.revoke(ctx, c, issuer(row, c.key), r.Compromised); err != nil {
				return revoked, fmt.Errorf("cannot revoke the certificate for %s: %w", strings.Join(c.leaf.DNSNames, ", "), err)
			}
			revoked = append(revoked, c.leaf)
			if err := m.mesh.Write(ctx, p.afterRevocation(m.currentRow(row), chain, c.key, inUse, m.mesh.Now())); err != nil {
				return revoked, err
			}
		}
	}
	if len(revoked) == 0 {
		return nil, ErrNoCertificate
	}
	return revoked, nil
}

// servedOnlyBy returns the names of services that an earlier certificate has and their current one lacks.
func (p *Picture) servedOnlyBy(earlier *x509.Certificate, state *heldState) (names []string) {
	for _, needed := range state.needed {
		lacking := missingNames(state.chains[p.cert(needed.names).Chain].leaf, needed.names)
		names = append(names, slices.DeleteFunc(lacking, func(name string) bool { return !hasName(earlier.DNSNames, name) })...)
	}
	return names
}

// revoke signs the request with the certificate's own key, so any POP can send it.
func (m *Manager) revoke(ctx context.Context, c heldCert, issuedBy string, compromised bool) error {
	directory, isKnown := m.cfg.issuerURL(issuedBy)
	if !isKnown {
		return fmt.Errorf("the URL of its authority at %s is not stored, because it may have a token: set acme_directory back on this POP, or revoke it there", originOf(issuedBy))
	}
	key, ok := c.cert.PrivateKey.(crypto.Signer)
	if !ok {
		return errors.New("this POP lacks the certificate's private key: run the command on another POP")
	}
	reason := acme.ReasonUnspecified
	if compromised {
		reason = acme.ReasonKeyCompromise
	}
	ca := m.newAuthority(directory)
	defer ca.close()
	err := ca.client.RevokeCertificate(ctx, acme.Account{}, c.leaf, key, reason)
	if problem, _ := errors.AsType[acme.Problem](err); err != nil && problem.Type != acme.ProblemTypeAlreadyRevoked {
		return errors.New(Config{Directory: directory}.reason(err))
	}
	return nil
}

// afterRevocation returns the change that follows when a chain of a row is revoked. A certificate that is in
// use is served until the next one is there, because most clients still accept it.
func (p *Picture) afterRevocation(row mesh.Cert, chain, key string, inUse bool, now time.Time) Change {
	var deleted []mesh.CertKey
	switch {
	case chain == row.Orders.Previous:
		row.Orders.Previous, deleted = "", p.keyCopies(chain)
	case chain != row.Chain: // a POP has replaced it in the meantime
	case inUse:
		row.Orders.Requested, row.Orders.ReplaceKey, row.Orders.RevokedKey = requestTime(row, now), key, key
	default:
		return p.deletion(row)
	}
	return Change{Orders: map[string]mesh.CertOrders{row.ID: row.Orders}, DeletedKeys: deleted}
}

// readRows returns the current rows for a change by an operator.
func (m *Manager) readRows() (Picture, *heldState, error) {
	p, _ := m.mesh.Picture()
	if p.Snapshot == nil {
		return p, nil, errors.New("this POP has not loaded its database yet: try again")
	}
	return p, m.held.load(p.Snapshot, m.mesh.Now()), nil
}
