package acme

import (
	"context"
	"crypto/x509"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

const (
	keyTimeout    = time.Hour        // for the copy of a private key from a POP that has it
	settleTime    = 5 * time.Second  // for rows and members that are on their way
	hintInterval  = 6 * time.Hour    // between two requests for the renewal time of a certificate
	dnsInterval   = time.Minute      // between two looks at the names of an order that fails
	upkeepTimeout = 10 * time.Second // for each of these two, which an order of the row has to wait for
	maxAnswers    = 20               // different answers of DNS that cause an order; some servers answer differently each time
)

// watch is what this POP has observed of a row that a service needs.
type watch struct {
	dueSince      time.Time // an order is due; zero if none is
	keylessSince  time.Time // this POP lacks the private key; zero if it has it
	foreignSince  time.Time // the certificate is from an authority that no POP names; zero if it is not
	hintAt, dnsAt time.Time // of the last request for the renewal time, and of the last look at DNS
	answers       []string  // of DNS, since the orders began to fail
}

// dueTasks returns what this POP has to do for the rows that services need. running has the rows with a task.
func (m *Manager) dueTasks(p Picture, state *heldState, running map[string]bool, now time.Time) (due []task) {
	watches := make(map[string]*watch, len(state.needed))
	for _, needed := range state.needed {
		row := p.cert(needed.names)
		current := state.chains[row.Chain]
		w := m.watches[row.ID]
		if w == nil {
			w = &watch{}
		}
		watches[row.ID] = w
		if running[row.ID] {
			continue
		}
		if t, isDue := m.dueTask(p, needed, row, current, w, now); isDue {
			due = append(due, t)
		}
	}
	m.watches = watches
	return due
}

// dueTask returns what this POP has to do now for a row that has no task.
func (m *Manager) dueTask(p Picture, needed neededCert, row mesh.Cert, current heldCert, w *watch, now time.Time) (t task, isDue bool) {
	replace := replaceTime(row, current, m.unusableTime(p, row, current, w, now))
	runsElsewhere := row.POP != m.cfg.Node && p.isRunning(row, now)
	track(&w.dueSince, !runsElsewhere && !now.Before(nextOrder(row, current, replace, now)), now)
	failsWithProvider := row.Failures > 0 && !needed.isDomain && m.usesProvider(row) // a restart of this POP may have removed the cause
	switch {
	case runsElsewhere:
	case !w.dueSince.IsZero():
		order, rank := m.order, orderPriority(row, current, replace, now)
		if needed.isDomain {
			order, rank = m.orderDomain, domainPriority(row, current, now)
		}
		waited := now.Sub(w.dueSince) - m.orderDelay(p, needed, row)
		return task{row.ID, rank, waited, func(ctx context.Context) {
			w.dueSince = time.Time{}
			order(ctx, needed, row, current, !now.Before(replace))
		}}, waited >= 0
	case p.isResponsible(m.cfg.Node, row), failsWithProvider:
		last, run := m.upkeep(needed, row, current, w, now)
		return task{row.ID, upkeepTask, now.Sub(last), run}, run != nil
	}
	return t, false
}

// domainPriority is orderPriority among custom domains. A visitor waits for a first order, and a renewal has weeks.
func domainPriority(row mesh.Cert, current heldCert, now time.Time) priority {
	if !current.isValid(now) && row.Failures == 0 {
		return firstOrder
	}
	return repeatedOrder
}

// orderPriority returns the priority of an order that is due. replace is the row's replaceTime.
func orderPriority(row mesh.Cert, current heldCert, replace, now time.Time) priority {
	renews := current.leaf != nil && !now.Before(replace)
	switch {
	case isRequested(row, now), renews && (row.Failures == 0 || replace.After(row.Started)):
		return urgentOrder
	case renews, row.Failures == 0:
		return firstOrder
	}
	return repeatedOrder
}

// track sets since to the time from which a condition has held without a break, or to zero if it does not hold.
func track(since *time.Time, holds bool, now time.Time) {
	if !holds {
		*since = time.Time{}
	} else if since.IsZero() {
		*since = now
	}
}

// unusableTime returns the time from which a certificate has to be replaced because its private key is lost
// or its authority is not the configured one. It returns zero if neither is the case.
func (m *Manager) unusableTime(p Picture, row mesh.Cert, current heldCert, w *watch, now time.Time) time.Time {
	track(&w.foreignSince, !m.isOwnIssuer(row, current) && !p.MixedDirectories, now)
	track(&w.keylessSince, current.lacksKey(), now)
	switch {
	case !w.foreignSince.IsZero():
		return w.foreignSince.Add(settleTime)
	case w.keylessSince.IsZero():
		return time.Time{}
	case slices.ContainsFunc(slices.Concat(p.Alive, p.Away), func(pop string) bool { return pop != m.cfg.Node && p.hasCopy(pop, current.key) }):
		return w.keylessSince.Add(keyTimeout)
	}
	return w.keylessSince.Add(settleTime)
}

// isOwnIssuer reports whether a certificate is from the configured authority, or from an unknown one.
func (m *Manager) isOwnIssuer(row mesh.Cert, current heldCert) bool {
	directory := issuer(row, current.key)
	return directory == "" || directory == m.cfg.Directory || directory == issuerName(m.cfg.Directory) // stored rows from before 1.1 have the full URL
}

// upkeep returns what this POP has to do between the orders of a row, or nil, and when it last did that. Customers
// control the DNS of custom domains, so its answers end no pause there.
func (m *Manager) upkeep(needed neededCert, row mesh.Cert, current heldCert, w *watch, now time.Time) (last time.Time, run func(context.Context)) {
	if row.Failures == 0 {
		w.answers = nil
	}
	hintsEvery := day
	if !needed.isDomain && current.leaf != nil {
		hintsEvery = min(hintInterval, lifetime(current.leaf)/24)
	}
	switch {
	case row.Failures > 0 && !needed.isDomain && now.Sub(w.dnsAt) >= dnsInterval:
		return w.dnsAt, func(ctx context.Context) {
			w.dnsAt = now
			m.retryIfNamesMoved(ctx, row, w)
		}
	case current.leaf != nil && now.Sub(w.hintAt) >= hintsEvery:
		return w.hintAt, func(ctx context.Context) {
			w.hintAt = now
			m.updateRenewal(ctx, row, current.leaf)
		}
	}
	return last, nil
}

// recordIssuers writes down the authority of certificates whose stored rows, from before 0.3, name none: the one that
// all POPs name now. Without that, a later change of the authority would not be noticed.
func (m *Manager) recordIssuers(ctx context.Context, p Picture, state *heldState, running map[string]bool, now time.Time) {
	orders := map[string]mesh.CertOrders{}
	for _, row := range state.rows {
		current := state.chains[row.Chain]
		if current.leaf != nil && !running[row.ID] && issuer(row, current.key) == "" && now.Sub(row.Ended) > settleTime && p.isResponsible(m.cfg.Node, row) {
			orders[row.ID] = withIssued(row.Orders, current, issuerName(m.cfg.Directory), current.leaf.NotBefore)
		}
	}
	if len(orders) > 0 && !p.MixedDirectories {
		_ = m.write(ctx, Change{Orders: orders})
	}
}

// updateRenewal requests the renewal time of a certificate from the authority (RFC 9773), and writes it if it
// has changed. For a certificate that is revoked, that time is in the past.
func (m *Manager) updateRenewal(ctx context.Context, row mesh.Cert, leaf *x509.Certificate) {
	directory, isKnown := m.cfg.issuerURL(issuer(row, fingerprint(leaf)))
	if !isKnown {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, upkeepTimeout)
	defer cancel()
	ca := m.newAuthority(directory)
	defer ca.close()
	hint, err := ca.client.GetRenewalInfo(ctx, leaf)
	if err != nil || !hint.HasWindow() || !row.Renew.Before(hint.SuggestedWindow.Start) && !row.Renew.After(hint.SuggestedWindow.End) {
		return
	}
	if current := m.currentRow(row); current.Chain != row.Chain || !current.Renew.Equal(row.Renew) {
		return // an operator has asked for a renewal in the meantime, or it is done
	}
	_ = m.write(ctx, Change{Renewals: map[string]time.Time{row.ID: hint.SelectedTime}})
}

// retryIfNamesMoved looks up the names of an order that fails. If the answer is new, the pauses between the
// orders begin again with the shortest: the authority's resolver may need some time to see the change. The
// first answer after a start is new, too, so corrected settings are tried at once.
func (m *Manager) retryIfNamesMoved(ctx context.Context, row mesh.Cert, w *watch) {
	lookupCtx, cancel := context.WithTimeout(ctx, upkeepTimeout)
	defer cancel()
	answer := m.lookup(lookupCtx, row.Names)
	if slices.Contains(w.answers, answer) || len(w.answers) >= maxAnswers {
		return
	}
	w.answers = append(w.answers, answer)
	if now := m.currentRow(row); now.Failures > 1 && now.Started.Equal(row.Started) {
		now.Failures = 1
		m.log.Info().Strs("names", row.Names).Str("answer", answer).Msg("new DNS answer for the certificate's host names, retrying the certificate order")
		_ = m.write(ctx, Change{Certs: []mesh.Cert{now}})
	}
}

// lookupNames returns what DNS says about the names, as one text: their addresses, or for a wildcard the CNAME
// by which it is proved. An error counts as no record.
func lookupNames(ctx context.Context, names []string) string {
	var answers []string
	for _, name := range names {
		var values []string
		if isWildcard(name) {
			target, _ := net.DefaultResolver.LookupCNAME(ctx, "_acme-challenge."+name[2:])
			values = []string{target}
		} else {
			values, _ = net.DefaultResolver.LookupHost(ctx, name)
		}
		slices.Sort(values)
		answers = append(answers, name+"="+strings.Join(values, ","))
	}
	return strings.Join(answers, " ")
}
