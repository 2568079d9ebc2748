package acme

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/mholt/acmez/v3"
)

// staging maps the directory of an authority to its directory for trial orders, which do not count
// towards its limits.
var staging = map[string]string{LetsEncrypt: "https://acme-staging-v02.api.letsencrypt.org/directory"}

const (
	trialTimeout = 45 * time.Second
	maxTrials    = 6 // failures in a row; later orders are too rare to reach a limit, and need no trial
	keptIssued   = 6 // entries of CertOrders.Issued
)

// order is an order in progress.
type order struct {
	*Manager
	needed    neededCert
	row       mesh.Cert
	current   heldCert
	replace   bool // the current certificate has to be replaced, and does not just lack names
	requested bool // by an operator

	methods    map[string][]string // the types of challenges that are left for each name, the next one first
	failed     map[string]error    // why the first method of a name has failed
	retryAfter time.Time
	provider   providerState
}

// order places an order and writes the result: a certificate, the reasons why names have failed, or both.
func (m *Manager) order(ctx context.Context, needed neededCert, row mesh.Cert, current heldCert, replace bool) {
	x := &order{Manager: m, needed: needed, row: row, current: current, replace: replace, requested: isRequested(row, m.mesh.Now()),
		methods: map[string][]string{}, failed: map[string]error{}}
	x.row.POP, x.row.Started, x.row.Challenges = m.cfg.Node, m.mesh.Now(), nil
	if x.requested && x.row.Started.Before(row.Orders.Requested) { // the other POP's time was a little ahead
		x.row.Started = row.Orders.Requested
	}
	if m.write(ctx, Change{Certs: []mesh.Cert{x.row}}) != nil {
		return
	}
	m.log.Info().Strs("names", row.Names).Msg("ordering a certificate")
	x.provider.published = slices.DeleteFunc(slices.Clone(row.Challenges), func(c mesh.Challenge) bool { return !m.needsRecord(c) })
	x.deleteProofs(ctx) // of an order that was interrupted
	issued, err := x.place(ctx)
	if err != nil && errors.Is(ctx.Err(), context.Canceled) {
		return // the POP ends, and another one places the order
	}
	change := x.result(ctx, issued, err)
	for m.write(context.WithoutCancel(ctx), change) != nil && loops.Sleep(ctx, interval) { // a certificate must not get lost
	}
}

// issuedCert is a new certificate. The zero value is none.
type issuedCert struct {
	heldCert
	renew time.Time
}

// place orders a certificate for the names that can be proved.
func (x *order) place(ctx context.Context) (issuedCert, error) {
	x.setMethods(ctx)
	x.trial(ctx)
	x.deleteProofs(ctx) // of a trial that ran out of time
	x.provider = providerState{}
	ca := x.newAuthority(x.cfg.Directory)
	defer ca.close()
	issued, err := x.obtain(ctx, ca)
	if after := x.mesh.Now().Add(ca.retryAfter); ca.retryAfter > 0 && after.After(x.retryAfter) {
		x.retryAfter = after
	}
	if ca.retryAfter > 0 && err != nil && !errors.Is(err, errNothingNew) { // the refusal is not about single names
		tasks := &x.tasks
		if x.needed.isDomain {
			tasks = &x.domainTasks
		}
		tasks.pause(x.mesh.Now().Add(min(ca.retryAfter, refusalPause)))
	}
	return issued, err
}

// trial finds out at the authority's staging directory which names fail, so that they do not use up its limits.
// A renewal that has not failed needs none. Faults of the staging directory itself are ignored.
func (x *order) trial(ctx context.Context) {
	directory := staging[x.cfg.Directory]
	if directory == "" || x.row.Chain != "" && x.row.Failures == 0 || x.row.Failures > maxTrials {
		return
	}
	timeout := trialTimeout
	if x.usesProvider(x.row) && !x.needed.isDomain {
		if x.row.Failures == 0 {
			return // an operator would wait twice for the records
		}
		timeout += providerWait(x.row)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	ca := x.newAuthority(directory)
	defer ca.close()
	methods, failed := maps.Clone(x.methods), maps.Clone(x.failed)
	err := x.logIn(ctx, ca)
	if err == nil {
		_, err = x.prove(ctx, ca, nil)
	}
	if err != nil && !errors.Is(err, errNothingNew) && !errors.Is(err, errLimit) {
		x.log.Warn().Str("reason", x.cfg.reason(err)).Msg("the test order at the ACME staging server failed; the POP still orders the real certificate")
		x.methods, x.failed = methods, failed
	}
}

// obtain proves the names, and gets a certificate for them with a new private key.
func (x *order) obtain(ctx context.Context, ca *authority) (none issuedCert, err error) {
	if !x.isUseful() {
		return none, errNothingNew
	}
	if err := x.logIn(ctx, ca); err != nil {
		return none, err
	}
	key, err := ecdsa.GenerateKey(elliptic.P384(), rand.Reader)
	if err != nil {
		return none, err
	}
	for {
		placed, err := x.prove(ctx, ca, x.current.leaf)
		if err != nil {
			return none, err
		}
		csr, err := acmez.NewCSR(key, x.names())
		if err != nil {
			return none, err
		}
		ca.beginIssuing()
		if placed, err = ca.client.FinalizeOrder(ctx, ca.account, placed, csr.Raw); err == nil {
			return download(ctx, ca, placed.Certificate, key)
		}
		if !x.dropRejected(err) { // the authority checks CAA records once more
			return none, err
		}
	}
}

// download fetches a certificate and the time to renew it: the one that the authority suggests, or else after
// two thirds of the lifetime.
func download(ctx context.Context, ca *authority, url string, key *ecdsa.PrivateKey) (c issuedCert, err error) {
	found, err := ca.getChains(ctx, url)
	if err != nil {
		return c, err
	}
	if len(found) == 0 {
		return c, errors.New("the certificate authority sent no certificate")
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return c, err
	}
	if c.heldCert, err = newHeldCert(string(found[0].ChainPEM), der); err != nil {
		return issuedCert{}, fmt.Errorf("the issued certificate is invalid: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, renewalInfoTimeout)
	defer cancel()
	c.renew = defaultRenewalTime(c.leaf)
	if hint, err := ca.client.GetRenewalInfo(ctx, c.leaf); err == nil && hint.SelectedTime.After(c.leaf.NotBefore) && hint.SelectedTime.Before(c.leaf.NotAfter) {
		c.renew = hint.SelectedTime
	}
	return c, nil
}

var errLimit = errors.New("automatic certificate orders are paused: these host names have reached the limit of three certificates within a week")

// checkLimit returns errLimit if the POPs have ordered too many certificates for the names.
func (x *order) checkLimit(names []string) error {
	p, _ := x.mesh.Picture()
	if x.requested || p.Snapshot == nil {
		return nil
	}
	rows := []mesh.Cert{p.cert(x.row.Names)}
	if !x.needed.isDomain {
		rows = x.held.load(p.Snapshot, x.mesh.Now()).rows
	}
	end := limitEnd(rows, names, x.current, x.mesh.Now())
	if end.IsZero() {
		return nil
	}
	x.retryAfter = end
	return errLimit
}

// refreshChain takes the chain that the row has now, so that a write keeps a certificate that another POP got meanwhile.
func (x *order) refreshChain() {
	if current := x.currentRow(x.row); current.Chain != "" {
		x.row.Chain, x.row.Renew = current.Chain, current.Renew
	}
}

// result logs how the order has ended, and returns the rows that say so.
func (x *order) result(ctx context.Context, issued issuedCert, err error) Change {
	p, ok := x.mesh.Picture()
	for !ok && loops.Sleep(ctx, interval) { // the POP has opened another database
		p, ok = x.mesh.Picture()
	}
	x.refreshChain()
	row := x.row
	row.Challenges, row.Ended, row.Orders = nil, x.mesh.Now(), x.currentRow(row).Orders
	if row.Ended.Before(row.Started) {
		row.Ended = row.Started
	}
	change := Change{Keys: map[mesh.CertKey]string{}}
	if err == nil {
		for pop := range p.Keys {
			_ = p.addCopy(issued.heldCert, pop, change.Keys) // shareKeys reports an error
		}
		kept, dropped := choosePrevious(row, issued.leaf, row.Ended)
		if p.Snapshot != nil {
			change.DeletedKeys = p.keyCopies(dropped)
		}
		if p.Snapshot != nil && x.needed.isDomain { // thousands of them would double the size of the rows
			change.DeletedKeys, kept = append(change.DeletedKeys, p.keyCopies(kept)...), ""
		}
		row.Orders.Previous = kept
		row.Orders = withIssued(row.Orders, issued.heldCert, issuerName(x.cfg.Directory), row.Ended)
		row.Chain, row.Renew, row.Failures = issued.chain, issued.renew, 0
		x.log.Info().Strs("names", issued.leaf.DNSNames).Time("renewed", row.Renew).Msg("certificate ordered")
	}
	row.Orders.RetryAfter = time.Time{}
	if row.Problem = x.problem(row, err); row.Problem == "" {
		row.Failures = 0
	} else {
		row.Failures++
		row.Orders.RetryAfter = x.retryAfter
	}
	if row.Problem != "" && !x.needed.isDomain { // that of a domain is for its customer to mend
		x.log.Error().Strs("names", row.Names).Str("reason", row.Problem).
			Dur("retry_ms", max(retryPause(row.Failures), x.retryAfter.Sub(row.Ended))).Msg("certificate order failed")
	}
	change.Certs, change.Orders = []mesh.Cert{row}, map[string]mesh.CertOrders{row.ID: row.Orders}
	return change
}

// choosePrevious decides which of a row's two chains is kept beside a new certificate. That is the later one,
// unless it is revoked or only the earlier one still serves a name.
func choosePrevious(row mesh.Cert, issued *x509.Certificate, now time.Time) (kept, dropped string) {
	later, err := parseLeaf(row.Chain)
	if err != nil || fingerprint(later) == row.Orders.RevokedKey {
		return row.Orders.Previous, row.Chain
	}
	lacking := missingNames(issued, row.Names)
	earlier, err := parseLeaf(row.Orders.Previous)
	if err == nil && now.Before(earlier.NotAfter) && len(missingNames(earlier, lacking)) < len(missingNames(later, lacking)) {
		return row.Orders.Previous, row.Chain
	}
	return row.Chain, row.Orders.Previous
}

// withIssued returns orders with one more certificate among the latest.
func withIssued(orders mesh.CertOrders, c heldCert, directory string, at time.Time) mesh.CertOrders {
	all := append(slices.Clone(orders.Issued), mesh.Issued{At: at.UTC().Truncate(time.Second), Names: mesh.CertID(c.leaf.DNSNames), Key: c.key, Directory: directory})
	orders.Issued = all[max(0, len(all)-keptIssued):]
	return orders
}
