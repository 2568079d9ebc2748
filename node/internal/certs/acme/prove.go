package acme

import (
	"context"
	"crypto/x509"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/internal/netx"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/mholt/acmez/v3/acme"
	"github.com/rs/zerolog"
)

// propagationTime is the time that a POP waits after it has written challenges, so that all POPs have received
// them. Tests shorten it.
var propagationTime = 2 * time.Second

// firstPoll is the pause before the first request for a result. Tests shorten it.
var firstPoll = 250 * time.Millisecond

const (
	defaultCheckTimeout = time.Minute     // for the authority to check a name by one method
	longestPoll         = 4 * time.Second // the pause doubles up to this
)

const checkTimeoutText = "the certificate authority has not finished its check within a minute; "

var errCheckTimeout = errors.New(checkTimeoutText + remedies["connection"])

// errNothingNew means that the names that are left would give no better certificate than the current one.
var errNothingNew = errors.New("no new certificate is ordered: the certificate authority could not validate any host name that needs one")

// setMethods decides by which types of challenges each name can be proved. Only DNS can prove a wildcard. Other
// names of such a service try DNS first, because they may not lead to the POPs yet. So do the DNS provider's names,
// unless they have a public address: a TXT record below a name makes that name exist, so a wildcard record would no
// longer give it an address (RFC 4592).
// A first certificate tries port 443 before port 80: an operator waits for it, and a check of a port that a firewall drops takes long.
func (x *order) setMethods(ctx context.Context) {
	p, _ := x.mesh.Picture()
	if !p.HTTP && !x.needed.onPort443 && loops.Sleep(ctx, propagationTime) { // for a new service the POP begins to listen for HTTP in this moment
		p, _ = x.mesh.Picture()
	}
	var methods []string
	if slices.ContainsFunc(x.needed.names, isWildcard) {
		methods = append(methods, acme.ChallengeTypeDNS01)
	}
	byPort := len(methods)
	if p.HTTP {
		methods = append(methods, acme.ChallengeTypeHTTP01)
	}
	if x.needed.onPort443 {
		methods = append(methods, acme.ChallengeTypeTLSALPN01)
	}
	if x.current.leaf == nil {
		slices.Reverse(methods[byPort:])
	}
	lookupCtx, cancel := context.WithTimeout(ctx, upkeepTimeout)
	defer cancel()
	byDNS, hasWildcard := []string{acme.ChallengeTypeDNS01}, byPort > 0
	for _, name := range x.needed.names {
		switch {
		case isWildcard(name):
			x.methods[name] = byDNS
		case x.needed.isDomain || !x.cfg.DNS.Proves(name): // the DNS record of a custom domain must point here
			x.methods[name] = methods
		case !hasWildcard && x.isPublic(lookupCtx, name):
			x.methods[name] = slices.Concat(methods, byDNS)
		default:
			x.methods[name] = slices.Concat(byDNS, methods[byPort:])
		}
		if len(x.methods[name]) == 0 {
			x.failed[name] = errNoMethod
		}
	}
}

// hasPublicAddress reports whether a name resolves to an address that the authority may reach.
func hasPublicAddress(ctx context.Context, name string) bool {
	addrs, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", name) // an error counts as no record
	return slices.ContainsFunc(addrs, func(a netip.Addr) bool { return !netx.IsPrivate(a.Unmap()) })
}

// names returns the names for the next request: those that have not failed by all methods.
func (x *order) names() []string {
	return withoutCovered(slices.DeleteFunc(slices.Clone(x.needed.names), func(name string) bool { return len(x.methods[name]) == 0 }))
}

// isUseful reports whether the names that are left would give a better certificate than the current one.
func (x *order) isUseful() bool {
	names := x.names()
	return len(names) > 0 && (x.replace || len(missingNames(x.current.leaf, names)) > 0)
}

// prove returns an order of the authority whose names are all proved. If a name fails, prove asks again with
// the next method, and at last without that name. replaces is the certificate that the order replaces, or nil.
func (x *order) prove(ctx context.Context, ca *authority, replaces *x509.Certificate) (acme.Order, error) {
	for {
		if !x.isUseful() {
			return acme.Order{}, errNothingNew
		}
		names := x.names()
		if err := x.checkLimit(names); err != nil {
			return acme.Order{}, err
		}
		x.countOrder(ca)
		placed, err := newOrder(ctx, ca, names, replaces)
		if err != nil {
			if x.dropRejected(err) {
				continue
			}
			return placed, err
		}
		if proved, err := x.authorize(ctx, ca, placed); proved || err != nil {
			return placed, err
		}
	}
}

// newOrder places an order. The authority may refuse to let it replace a certificate that another POP has
// ordered with an account of its own. It is then placed without that.
func newOrder(ctx context.Context, ca *authority, names []string, replaces *x509.Certificate) (acme.Order, error) {
	var request acme.Order
	for _, name := range names {
		request.Identifiers = append(request.Identifiers, acme.Identifier{Type: "dns", Value: name})
	}
	if replaces != nil {
		request.Replaces, _ = acme.ARIUniqueIdentifier(replaces) // "" if the certificate has none
	}
	placed, err := ca.client.NewOrder(ctx, ca.account, request)
	problem, refused := errors.AsType[acme.Problem](err)
	asksToWait := problem.Status == http.StatusTooManyRequests || problem.Status == http.StatusServiceUnavailable
	if refused && request.Replaces != "" && !asksToWait {
		return newOrder(ctx, ca, names, nil)
	}
	return placed, err
}

// dropRejected leaves out the names that a refusal of the authority is about. It reports whether there are any.
func (x *order) dropRejected(err error) bool {
	rejected := rejectedNames(err, x.names())
	for name, problem := range rejected {
		x.methods[name], x.failed[name] = nil, problem
	}
	return len(rejected) > 0
}

// authorize lets the authority check all names of an order, and reports whether all are proved. A name that
// fails loses its first method. The error is a fault of the authority or of the way to it.
func (x *order) authorize(ctx context.Context, ca *authority, placed acme.Order) (proved bool, err error) {
	checks, proved, err := x.chooseChallenges(ctx, ca, placed)
	if err != nil {
		return false, err
	}
	batches := splitChecks(checks, roomIn(x.row))
	for i, batch := range batches {
		passed, err := x.checkBatch(ctx, ca, batch, len(batches)-i)
		if err != nil {
			return false, err
		}
		proved = proved && passed
	}
	return proved, nil
}

// fail takes the first method from a name.
func (x *order) fail(name string, err error) {
	left := x.methods[name]
	if left[0] == acme.ChallengeTypeDNS01 {
		err = x.withDNSRemedy(name, err)
	}
	// Operators can act on the first method's reason. But TLS fails behind every CDN, so HTTP says more.
	if x.failed[name] == nil && (left[0] != acme.ChallengeTypeTLSALPN01 || len(left) == 1) {
		x.failed[name] = err
	}
	x.methods[name] = left[1:]
}

// chooseChallenges returns a check for each name of an order that is not proved yet. complete is false if the
// authority offers none of a name's methods.
func (x *order) chooseChallenges(ctx context.Context, ca *authority, placed acme.Order) (checks []check, complete bool, err error) {
	names, complete := x.names(), true
	for _, url := range placed.Authorizations {
		authz, err := ca.client.GetAuthorization(ctx, ca.account, url)
		if err != nil {
			return nil, false, err
		}
		at := slices.Index(names, authz.IdentifierValue())
		if at < 0 || authz.Status == acme.StatusValid {
			continue
		}
		name := names[at]
		names = slices.Delete(names, at, at+1)
		isNext := func(c acme.Challenge) bool { return c.Type == x.methods[name][0] }
		for len(x.methods[name]) > 1 && !slices.ContainsFunc(authz.Challenges, isNext) { // ZeroSSL offers no check by TLS
			x.methods[name] = x.methods[name][1:]
		}
		if i := slices.IndexFunc(authz.Challenges, isNext); i >= 0 {
			checks = append(checks, check{authz, authz.Challenges[i]})
		} else {
			complete = false
			x.fail(name, errors.New("the certificate authority does not offer the challenge type "+x.methods[name][0]))
		}
	}
	return checks, complete, nil
}

// checkBatch is authorize for names whose challenges fit into the row. If the DNS provider refuses a record,
// the authority is not asked, so that it counts no failure.
func (x *order) checkBatch(ctx context.Context, ca *authority, batch []check, batchesLeft int) (proved bool, err error) {
	if err := x.present(ctx, batch); err != nil {
		return false, err
	}
	defer x.deleteProofs(ctx)
	if !x.addProofs(ctx, batch) || !x.awaitProofs(ctx, batchesLeft) {
		return false, ctx.Err()
	}
	var pending []acme.Authorization
	for _, c := range batch {
		pending = append(pending, c.authz)
		if c.authz.Status != acme.StatusPending || c.challenge.Status != acme.StatusPending {
			continue // an order that was interrupted has started it
		}
		if _, err := ca.client.InitiateChallenge(ctx, ca.account, c.challenge); err != nil {
			return false, err
		}
	}
	failures, err := x.awaitChecks(ctx, ca, pending)
	for name, reason := range failures {
		x.fail(name, reason)
	}
	return len(failures) == 0 && err == nil, err
}

// awaitChecks waits until the authority has checked the names, at most for checkTimeout, and returns those that
// have failed. It ignores Retry-After, with which ZeroSSL asks to wait a day for a name that does not answer.
func (x *order) awaitChecks(ctx context.Context, ca *authority, pending []acme.Authorization) (map[string]error, error) {
	failures, deadline := map[string]error{}, time.Now().Add(x.checkTimeout)
	for pause := firstPoll; len(pending) > 0; pause = loops.NextBackoff(pause, firstPoll, longestPoll) {
		if !loops.Sleep(ctx, pause) {
			return failures, ctx.Err()
		}
		var open []acme.Authorization
		late := time.Now().After(deadline)
		for _, before := range pending {
			authz, err := ca.client.GetAuthorization(ctx, ca.account, before.Location)
			if err == nil && authz.Status != acme.StatusPending {
				_, err = ca.client.PollAuthorization(ctx, ca.account, authz) // returns the reason at once
			}
			switch problem, refused := errors.AsType[acme.Problem](err); {
			case refused && problem.Resource != nil && problem.Type != acme.ProblemTypeServerInternal:
				failures[before.IdentifierValue()] = err
			case err != nil:
				return failures, err
			case authz.Status == acme.StatusPending && !late:
				open = append(open, before)
			case authz.Status == acme.StatusPending:
				failures[before.IdentifierValue()] = errCheckTimeout
				if _, err := ca.client.DeactivateAuthorization(ctx, ca.account, before.Location); err != nil { // so that the next order gets a new one
					x.log.Debug().Str(zerolog.ErrorFieldName, x.cfg.reason(err)).Str("name", before.IdentifierValue()).Msg("cannot end the certificate authority's check of a name")
				}
			}
		}
		pending = open
	}
	return failures, nil
}

// present writes challenges to the row, from which every POP answers them.
func (x *order) present(ctx context.Context, batch []check) error {
	x.refreshChain()
	x.row.Challenges = nil
	for _, c := range batch {
		x.row.Challenges = append(x.row.Challenges, c.forRow())
	}
	return x.write(ctx, Change{Certs: []mesh.Cert{x.row}})
}
