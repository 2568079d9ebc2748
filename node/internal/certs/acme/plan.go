package acme

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
)

const (
	orderTimeout = 10 * time.Minute // after which an order counts as given up
	firstRetry   = time.Minute      // after an order that failed; twice as long after each further one
	longestRetry = 12 * time.Hour
	turnTime     = 30 * time.Second // after which the next POP places an order that is due

	// The POPs order at most maxIssued certificates for the same names in a week, or in the lifetime of one if
	// that is shorter. Let's Encrypt gives five a week, so two are left for the operator.
	maxIssued = 3
	day       = 24 * time.Hour
	week      = 7 * day
)

// atOnce is a time that has always come.
var atOnce = time.UnixMilli(1)

// cert returns the row for some names, or a new one.
func (p *Picture) cert(names []string) mesh.Cert {
	if row := p.Snapshot.Certs.Get(names...); row != nil {
		return *row
	}
	return mesh.Cert{ID: mesh.CertID(names), Names: names}
}

// rankPOPs sorts POPs by how responsible they are for something. The result is the same on all POPs that
// know the same POPs.
func rankPOPs(what string, pops []string) []string {
	return slices.SortedFunc(slices.Values(pops), func(a, b string) int {
		x, y := sha256.Sum256([]byte(what+"\x00"+a)), sha256.Sum256([]byte(what+"\x00"+b))
		return bytes.Compare(y[:], x[:])
	})
}

// isResponsible reports whether a POP looks after a row between its orders.
func (p *Picture) isResponsible(self string, c mesh.Cert) bool {
	return slices.Index(rankPOPs(c.ID, p.Alive), self) == 0
}

// turn returns how many of the candidates come before self when an order is due. A POP whose order has failed comes
// last. It stays first if it got a certificate for some names, because only its account has their proofs.
// Failing POPs come after all others, because they can hardly store an order.
func (p *Picture) turn(candidates []string, self string, c mesh.Cert) int {
	ranked := rankPOPs(c.ID, p.Alive)
	if first := slices.Index(ranked, c.POP); first >= 0 && c.Failures > 0 {
		if !gaveCertificate(c) {
			first++
		}
		ranked = slices.Concat(ranked[first:], ranked[:first])
	}
	ranked = slices.DeleteFunc(ranked, func(pop string) bool { return !slices.Contains(candidates, pop) })
	var healthy, failing []string
	for _, pop := range ranked {
		if slices.Contains(p.Failing, pop) {
			failing = append(failing, pop)
		} else {
			healthy = append(healthy, pop)
		}
	}
	return slices.Index(append(healthy, failing...), self)
}

// gaveCertificate reports whether the last order of a row ended with a certificate.
func gaveCertificate(c mesh.Cert) bool {
	return slices.ContainsFunc(c.Orders.Issued, func(x mesh.Issued) bool { return x.At.Unix() == c.Ended.Unix() })
}

// isRunning reports whether a living POP is placing the order of a row.
func (p *Picture) isRunning(c mesh.Cert, now time.Time) bool {
	started := unlessFuture(c.Started, now)
	return started.After(unlessFuture(c.Ended, now)) && now.Sub(started) < orderTimeout && slices.Contains(p.Alive, c.POP)
}

// unlessFuture returns at, or the zero time if that is more than a minute after now, because a clock was wrong.
func unlessFuture(at, now time.Time) time.Time {
	if at.After(now.Add(time.Minute)) {
		return time.Time{}
	}
	return at
}

// isRequested reports whether an operator has asked for an order, and none that began later has ended.
func isRequested(c mesh.Cert, now time.Time) bool {
	requested := unlessFuture(c.Orders.Requested, now)
	return requested.After(unlessFuture(c.Started, now)) || requested.After(unlessFuture(c.Ended, now))
}

// replaceTime returns the time from which the certificate of a row has to be replaced. unusable is the time
// from which this POP has a reason of its own for that, or zero.
func replaceTime(c mesh.Cert, current heldCert, unusable time.Time) time.Time {
	if current.leaf == nil || current.key == c.Orders.ReplaceKey {
		return atOnce
	}
	at := c.Renew
	if at.IsZero() || at.After(current.leaf.NotAfter) {
		at = defaultRenewalTime(current.leaf)
	}
	if !unusable.IsZero() && unusable.Before(at) {
		return unusable
	}
	return at
}

// defaultRenewalTime returns the time to renew a certificate if the authority does not suggest one.
func defaultRenewalTime(leaf *x509.Certificate) time.Time {
	return leaf.NotBefore.Add(lifetime(leaf) * 2 / 3)
}

// nextOrder returns the time at which the next order of a row is due. replace is its replaceTime.
func nextOrder(c mesh.Cert, current heldCert, replace, now time.Time) time.Time {
	if isRequested(c, now) {
		return atOnce
	}
	if c.Failures == 0 {
		return replace
	}
	ended, pause := unlessFuture(c.Ended, now), retryPause(c.Failures)
	if current.leaf != nil { // a short-lived certificate gets several tries before its end
		pause = min(pause, lifetime(current.leaf)/24)
	}
	if replace.After(c.Started) { // a reason that the failed order did not have
		pause = min(pause, replace.Sub(ended))
	}
	at := ended.Add(max(pause, firstRetry))
	if after := c.Orders.RetryAfter; after.After(at) && after.Before(now.Add(week+time.Minute)) {
		return after
	}
	return at
}

func retryPause(failures int64) time.Duration {
	return loops.BackoffAfter(int(failures-1), firstRetry, longestRetry)
}

// limitEnd returns the time until which the POPs order no further certificate for some names, or zero if they
// may. Rows of other names count too, because their failed names were left out.
func limitEnd(rows []mesh.Cert, names []string, current heldCert, now time.Time) time.Time {
	period := week
	if current.leaf != nil {
		period = min(period, lifetime(current.leaf))
	}
	id := mesh.CertID(names)
	var ends []time.Time
	for _, row := range rows {
		for _, x := range row.Orders.Issued {
			if end := unlessFuture(x.At, now).Add(period); x.Names == id && end.After(now) {
				ends = append(ends, end)
			}
		}
	}
	if len(ends) < maxIssued {
		return time.Time{}
	}
	slices.SortFunc(ends, time.Time.Compare)
	return ends[len(ends)-maxIssued]
}

// issuer returns the issuerName of the directory that has issued the certificate with this key, or "" if that is not known.
func issuer(c mesh.Cert, key string) string {
	if i := slices.IndexFunc(c.Orders.Issued, func(x mesh.Issued) bool { return x.Key == key }); i >= 0 {
		return c.Orders.Issued[i].Directory
	}
	return ""
}

// obsoleteCert returns a row that no service needs and that this POP has to delete. A certificate is kept
// until it expires, because it may serve some names, and an operator may change a service back. The row of a service that
// a wildcard serves stays too, because it has the pause after a failed order, which may be needed again.
func (p *Picture) obsoleteCert(self string, state *heldState, now time.Time) (row mesh.Cert, found bool) {
	for _, c := range state.rows {
		leaf := state.chains[c.Chain].leaf
		isValid := leaf != nil && !now.After(leaf.NotAfter)
		if isValid || state.needs(c) || state.covers(c) {
			continue
		}
		runsElsewhere := c.POP != self && p.isRunning(c, now)
		if p.isResponsible(self, c) && !runsElsewhere {
			return c, true
		}
	}
	return row, false
}
