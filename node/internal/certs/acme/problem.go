package acme

import (
	"errors"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/mholt/acmez/v3/acme"
)

// maxProblem is the length of the reasons in a row, in bytes.
const maxProblem = 1000

var errNoMethod = errors.New("the certificate authority cannot validate the name: make the service listen on port 443, or make sure that port 80 is free (http_addr)")

// remedies maps the last part of an ACME problem's type to what the operator can do
// about it.
var remedies = map[string]string{
	"dns":                     "point the name's DNS record at the POPs",
	"connection":              "point the name's DNS record at the POPs, and open ports 80 and 443 on each POP",
	"unauthorized":            "point the name's DNS records only at the POPs",
	"tls":                     "point the name's DNS records only at the POPs",
	"incorrectResponse":       "point the name's DNS records only at the POPs",
	"caa":                     "add a CAA record that allows this certificate authority, or remove the one that forbids it",
	"rateLimited":             "wait: the certificate authority's rate limit is reached",
	"rejectedIdentifier":      "use another host name, or another certificate authority (acme_directory)",
	"externalAccountRequired": bindingRemedy,
	"invalidContact":          "correct acme_email",
	"unsupportedContact":      "correct acme_email",
}

const (
	bindingRemedy = "set acme_eab_key_id and acme_eab_key to the values from your account at this certificate authority"
	unpausePath   = "/unpause" // of the link by which Let's Encrypt lets an account order a name again
	unpauseRemedy = `open that link, and then run "edgeproxy cert renew"`
)

// accountError is an error in making an account.
type accountError struct{ error }

func (e accountError) Unwrap() error { return e.error }

// problem returns why an order has not given a certificate for all names, or "" if it has. err is the error
// that has ended it, or nil. row has the resulting chain.
func (x *order) problem(row mesh.Cert, err error) string {
	var failed, reasons []string
	for _, name := range x.needed.names {
		if len(x.methods[name]) > 0 {
			continue
		}
		failed = append(failed, name)
		reason := x.reason(x.failed[name])
		if !slices.Contains(words(reason), name) {
			reason = name + ": " + reason
		}
		reasons = append(reasons, reason)
	}
	if x.cfg.DNS.Client != nil && !x.needed.isDomain && slices.ContainsFunc(failed, x.lacksProvider) { // this shows a mistyped zone
		reasons = append(reasons, "the DNS provider is set only for "+strings.Join(x.cfg.DNS.Scope(), ", "))
	}
	if len(failed) > 1 { // the names and the first reason are seen, even if the rest is cut
		reasons = slices.Insert(slices.Compact(reasons), 0, mesh.Shorten(strings.Join(failed, ", "), maxProblem/2)+" have failed")
	}
	if err != nil && !errors.Is(err, errNothingNew) {
		reasons = slices.Insert(reasons, 0, x.reason(err))
	}
	if roomIn(row) < 0 {
		reasons = slices.Insert(reasons, 0, errRowFull.Error())
	}
	return mesh.Shorten(strings.Join(reasons, "; "), maxProblem)
}

// reason explains an error for the row. That of a custom domain is for its owner, so the log gets what that leaves out.
func (x *order) reason(err error) string {
	if x.needed.isDomain {
		x.log.Info().Strs("names", x.row.Names).Str("reason", x.cfg.reason(err)).Msg("the certificate authority has not issued the certificate of a custom domain")
		err = forCustomer(err, x.needed.siteHost)
	}
	return x.cfg.reason(err)
}

// explain returns the reason of a refusal and what to do about it. The text can have secrets, so use Config.reason.
func explain(err error) string {
	if problem, ok := errors.AsType[acme.Problem](err); ok {
		if _, ofAccount := errors.AsType[accountError](err); ofAccount && problem.Type == acme.ProblemTypeUnauthorized {
			return explainProblem(problem, bindingRemedy)
		}
		if strings.Contains(problem.Detail, unpausePath) { // its type is rateLimited, but waiting does not end it
			return explainProblem(problem, unpauseRemedy)
		}
		return explainProblem(problem, remedies[problem.Type[strings.LastIndexByte(problem.Type, ':')+1:]])
	}
	if errors.Is(err, errOverloaded) {
		return "the certificate authority is unavailable and asks to retry later"
	}
	if request, ok := errors.AsType[*url.Error](err); ok {
		return "cannot reach the certificate authority: " + request.Err.Error() + "; make sure that this POP can reach " + originOf(request.URL)
	}
	return err.Error()
}

// proofNotFound has the types of problems by which authorities report a missing or wrong TXT record.
var proofNotFound = []string{acme.ProblemTypeDNS, acme.ProblemTypeUnauthorized, acme.ProblemTypeIncorrectResponse}

// withDNSRemedy replaces the remedy for a failed dns-01 check, because the usual ones are about addresses and ports.
func (x *order) withDNSRemedy(name string, err error) error {
	remedy := x.cfg.DNS.Remedy(name)
	if !isWildcard(name) && !x.cfg.DNS.Proves(name) {
		remedy = remedies["connection"] + "; or " + remedy
	}
	if problem, _ := errors.AsType[acme.Problem](err); slices.Contains(proofNotFound, problem.Type) {
		return errors.New(explainProblem(problem, remedy))
	}
	if errors.Is(err, errCheckTimeout) {
		return errors.New(checkTimeoutText + remedy)
	}
	return err
}

// challengeToken matches the long path of a challenge's URL, which says nothing to an operator.
var challengeToken = regexp.MustCompile(regexp.QuoteMeta(challengePath) + `[\w-]+`)

func explainProblem(p acme.Problem, remedy string) string {
	text := challengeToken.ReplaceAllString(strings.TrimSuffix(p.Detail, "."), "/…")
	if authz, ok := p.Resource.(acme.Authorization); ok && !strings.Contains(text, authz.IdentifierValue()) {
		text = authz.IdentifierValue() + ": " + text
	}
	if remedy != "" {
		text += "; " + remedy
	}
	return text
}

// rejectedNames returns those of the names that a refusal of the authority is about, each with its reason. If
// there is only one, authorities name it in the text and not in a subproblem.
func rejectedNames(err error, names []string) map[string]error {
	problem, ok := errors.AsType[acme.Problem](err)
	if !ok || problem.Status >= 500 {
		return nil
	}
	rejected := map[string]error{}
	for _, sub := range problem.Subproblems {
		if slices.Contains(names, sub.Identifier.Value) {
			rejected[sub.Identifier.Value] = sub.Problem
		}
	}
	if len(problem.Subproblems) == 0 {
		for _, word := range words(problem.Detail) {
			if slices.Contains(names, word) {
				rejected[word] = problem
			}
		}
	}
	return rejected
}

// words splits a text so that each host name in it is one word.
func words(text string) []string {
	all := strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(" \t\n\"',;:()[]/", r) })
	for i := range all {
		all[i] = strings.TrimSuffix(all[i], ".")
	}
	return all
}
