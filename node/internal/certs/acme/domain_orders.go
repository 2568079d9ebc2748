package acme

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/mholt/acmez/v3/acme"
)

// This file has what the order for a custom domain does beyond that for a service.

// Let's Encrypt allows an account 300 new orders in three hours, and each POP has its own account. First orders of
// custom domains take at most 230 of them, which leaves the services 70. Renewals do not count there.
const (
	orderBurst    = 50
	orderInterval = time.Minute
)

// orderDomain asks the app, and orders the certificate of a domain unless the app refuses it. Without an answer it
// orders, so that an outage of the app ends no domain.
func (m *Manager) orderDomain(ctx context.Context, needed neededCert, row mesh.Cert, current heldCert, replace bool) {
	p, _ := m.mesh.Picture()
	if p.Snapshot == nil {
		return
	}
	askCtx, cancel := context.WithTimeout(ctx, turnTime/2) // the next POP's turn must not come before the row shows the order
	defer cancel()
	v := m.asker.askAll(askCtx, m.held.load(p.Snapshot, m.mesh.Now()).names.sites, row.Names[0])

	p, ok := m.mesh.Picture()
	if !ok {
		return
	}
	latest, now := p.Snapshot.Certs.Get(row.Names...), m.mesh.Now()
	isOvertaken := latest == nil || latest.Chain != row.Chain || latest.Started.After(row.Started)
	if isOvertaken {
		return
	}
	if v.decision == refused {
		_ = m.write(ctx, p.afterRefusal(*latest, current, v.reason, m.cfg.Node, now)) // the next visit asks again
		return
	}
	if m.isFirstOrder(row, current, now) {
		if !m.budget.reserve(now) {
			return
		}
		defer m.budget.add(-1, now) // the order counts what it uses
	}
	m.order(ctx, needed, *latest, current, replace)
}

// afterRefusal returns the change for a domain that the app refuses. A valid certificate stays, and the app is asked again after a day.
func (p *Picture) afterRefusal(row mesh.Cert, current heldCert, reason, self string, now time.Time) Change {
	if !current.isValid(now) || current.key == row.Orders.RevokedKey {
		return p.deletion(row)
	}
	row.POP, row.Failures, row.Problem = self, 1, reason+", so its certificate is not renewed"
	row.Started = slices.MaxFunc([]time.Time{now, unlessFuture(row.Orders.Requested, now)}, time.Time.Compare) // ends a request
	row.Ended, row.Orders.RetryAfter = row.Started, earliest(now.Add(day), current.leaf.NotAfter)
	return Change{Certs: []mesh.Cert{row}, Orders: map[string]mesh.CertOrders{row.ID: row.Orders}}
}

// isFirstOrder reports whether the next order of a row may not count as a renewal at the configured authority.
func (m *Manager) isFirstOrder(row mesh.Cert, current heldCert, now time.Time) bool {
	return !current.isValid(now) || !m.isOwnIssuer(row, current)
}

// countOrder takes a new order of a custom domain from the budget, unless it is a trial or a renewal.
func (x *order) countOrder(ca *authority) {
	now := x.mesh.Now()
	if x.needed.isDomain && ca.client.Directory == x.cfg.Directory && x.isFirstOrder(x.row, x.current, now) {
		x.budget.add(1, now)
	}
}

// budget is a token bucket for the first orders of custom domains. It can be in debt, because an order that has begun
// must go on. It is safe for concurrent use.
type budget struct {
	mu         sync.Mutex
	fullAt     time.Time // when it has orderBurst tokens again
	shortSince time.Time // since when due orders have had to wait, without a break
	shortAt    time.Time // when one last had to
}

// add takes a number of tokens, or gives them back if that is negative.
func (b *budget) add(orders int, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.addLocked(orders, now)
}

func (b *budget) addLocked(orders int, now time.Time) {
	if b.fullAt.Before(now) {
		b.fullAt = now
	}
	b.fullAt = b.fullAt.Add(time.Duration(orders) * orderInterval)
}

// nextOrder returns the time from which the budget has a token.
func (b *budget) nextOrder() time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.nextOrderLocked()
}

func (b *budget) nextOrderLocked() time.Time { return b.fullAt.Add(-(orderBurst - 1) * orderInterval) }

// reserve takes a token, or returns false if there is none.
func (b *budget) reserve(now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.nextOrderLocked().After(now) {
		return false
	}
	b.addLocked(1, now)
	return true
}

// maxShortBreak is the longest time between two refusals of the budget that belong to one shortage.
const maxShortBreak = 5 * orderInterval

// admits reports whether the budget has a token for an order that is due. It remembers a refusal for shortFor.
func (b *budget) admits(now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.nextOrderLocked().After(now) {
		return true
	}
	if now.Sub(b.shortAt) > maxShortBreak {
		b.shortSince = now
	}
	b.shortAt = now
	return false
}

// shortFor returns for how long orders have been waiting for the budget.
func (b *budget) shortFor(now time.Time) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	if now.Sub(b.shortAt) > maxShortBreak {
		return 0
	}
	return now.Sub(b.shortSince)
}

// subtractEarlier takes the first orders that this POP has placed before its start, as far as the rows show them.
func (b *budget) subtractEarlier(certs mesh.Certs, names *serviceNames, self string, now time.Time) {
	var times []time.Time
	for row := range certs.All() {
		switch {
		case row.POP != self || !names.isDomainRow(row):
		case len(row.Orders.Issued) == 1:
			times = append(times, row.Orders.Issued[0].At)
		case row.Chain == "" && !row.Started.IsZero():
			times = append(times, row.Started, row.Started) // one order for each type of challenge
		}
	}
	slices.SortFunc(times, time.Time.Compare)
	for _, at := range times {
		b.add(1, unlessFuture(at, now))
	}
}

// dnsProblems are the types of problems that a wrong DNS record causes.
var dnsProblems = []string{
	acme.ProblemTypeDNS, acme.ProblemTypeConnection, acme.ProblemTypeUnauthorized, acme.ProblemTypeTLS, acme.ProblemTypeIncorrectResponse,
}

// forCustomer replaces the remedy for the failed order of a custom domain. The usual ones are for an operator, and one
// has a link to the POP's account.
func forCustomer(err error, siteHost string) error {
	remedy := fmt.Sprintf("point the name at %s by a CNAME or ALIAS record, and remove its other A and AAAA records", siteHost)
	problem, isProblem := errors.AsType[acme.Problem](err)
	_, isOfCheck := problem.Resource.(acme.Authorization)
	switch {
	case errors.Is(err, errCheckTimeout):
		return errors.New(checkTimeoutText + remedy)
	case isProblem && slices.Contains(dnsProblems, problem.Type), isOfCheck && problem.Type == acme.ProblemTypeMalformed:
		return errors.New(explainProblem(problem, remedy))
	case isProblem && strings.Contains(problem.Detail, unpausePath):
		return errors.New(`the certificate authority has paused this name after many failures; the log of the POP has a link that ends this`)
	case isProblem && problem.Type == acme.ProblemTypeRejectedIdentifier:
		return errors.New(explainProblem(problem, "use another name"))
	}
	return err
}
