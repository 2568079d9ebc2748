package acme

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"golang.org/x/net/publicsuffix"
)

// This file tells operators and apps about custom domains.

const (
	maxListedDomains = 100       // that fail
	maxShortage      = time.Hour // of the budget, from which it is a fault

	// The number of failed renewals in a row that is a fault is a tenth of the domains, within these bounds.
	minFailedRenewals, maxFailedRenewals = 3, 10
)

// DomainSummary counts the custom domains of the mesh.
type DomainSummary struct {
	Apps                    []string // of the sites; nil if there is none
	Total, Waiting, Failing int      // a waiting one needs its first order, or one that an operator has asked for
	Failures                []Status // of the first failing ones, by name
}

// Domains returns the number of custom domains, and those whose last order has failed.
func (m *Manager) Domains() (sum DomainSummary) {
	p, state, err := m.readRows()
	if err != nil || len(state.names.sites) == 0 {
		return sum
	}
	var failing []string
	for row := range p.Snapshot.Certs.All() {
		if !state.names.isDomainRow(row) || state.names.refusal(row.Names[0], p.Snapshot.Certs) != "" {
			continue
		}
		sum.Total++
		if row.Problem != "" {
			failing = append(failing, row.Names[0])
		} else if row.Chain == "" || isRequested(*row, m.mesh.Now()) {
			sum.Waiting++
		}
	}
	slices.Sort(failing)
	sum.Apps, sum.Failing = state.names.neededDomain("").apps, len(failing)
	for _, name := range failing[:min(len(failing), maxListedDomains)] {
		sum.Failures = append(sum.Failures, m.List(name)...)
	}
	return sum
}

// stateFor returns state with the custom domain of this name added, if that has a row.
func (m *Manager) stateFor(name string, p Picture, state *heldState) *heldState {
	row := p.Snapshot.Certs.Get(ASCIIName(name))
	if row == nil || !state.names.isDomainRow(row) {
		return state
	}
	next := &heldState{names: state.names, rows: append(slices.Clip(state.rows), *row), chains: maps.Clone(state.chains)}
	needed := slices.Clip(state.needed)
	isOfService := slices.ContainsFunc(needed, func(w neededCert) bool { return w.matches(name) }) // an app can have such a name
	if !isOfService && state.names.refusal(row.Names[0], p.Snapshot.Certs) == "" {
		needed = append(needed, state.names.neededDomain(row.Names[0]))
	}
	next.setNeeded(needed)
	for _, chain := range []string{row.Chain, row.Orders.Previous} {
		next.chains[chain], _ = m.openDomain(m.held.sealedCert(chain, p.Snapshot.Certs)) // List reports a missing key
	}
	return next
}

// ExplainDomain returns why a name that List does not know gets no certificate. If ask is set, it asks the app, and orders
// nothing. It returns false if no site asks for custom domains or still serves this one.
func (m *Manager) ExplainDomain(ctx context.Context, name string, ask bool) (s Status, ok bool) {
	p, state, err := m.readRows()
	if err != nil {
		return s, false
	}
	name = ASCIIName(name)
	if len(state.names.sites) == 0 {
		return p.leftoverDomain(name, state.names)
	}
	s = Status{Names: []string{name}, Missing: []string{name}, IsDomain: true, Problem: state.names.refusal(name, p.Snapshot.Certs)}
	firstVisit := fmt.Sprintf("its first visit orders one: point it at %s by a CNAME or ALIAS record, and open https://%s/", state.names.sites[0].Host(), name)
	if m.writeFails.Load() || slices.Contains(p.Failing, m.cfg.Node) {
		firstVisit = fmt.Sprintf("its next visit tries to order one, but POP %s has failed to write to its database, whose disk may be full", m.cfg.Node)
	}
	switch {
	case s.Problem != "":
	case state.isFull(p.Snapshot.Certs):
		s.Problem = fmt.Sprintf("the limit of %d custom domains is reached", maxDomains)
	case !ask:
		s.Problem = "this name has no certificate yet; if the app allows it, " + firstVisit
	case !m.demands.admit(netip.Addr{}):
		s.Problem = "this name has no certificate yet; the app has had too many questions in this second, so ask again"
	default:
		s.Problem = cmp.Or(m.asker.askAll(ctx, state.names.sites, name).reason, "the app allows this name, which has no certificate yet; "+firstVisit)
	}
	return s, true
}

// leftoverDomain returns a domain that a site still serves after it has lost the option on_demand_tls.
func (p *Picture) leftoverDomain(name string, names *serviceNames) (s Status, ok bool) {
	row := p.cert([]string{name})
	leaf, err := parseLeaf(row.Chain)
	if err != nil || !names.isDomainRow(&row) || len(servedNames(leaf, p.Snapshot)) == 0 {
		return s, false
	}
	return Status{Names: row.Names, Leaf: leaf, Revoked: fingerprint(leaf) == row.Orders.RevokedKey, IsDomain: true,
		Problem: "the certificate is not renewed, because no site has --on-demand-tls"}, true
}

// OnlyDomains returns a function that reports whether a certificate file for one name can serve only as that of a custom domain.
func (m *Manager) OnlyDomains() func(name string) bool {
	p, state, err := m.readRows()
	return func(name string) bool {
		return err == nil && !state.names.servesAnyFile && state.names.refusal(name, p.Snapshot.Certs) == ""
	}
}

// DomainFault is a fault that concerns all custom domains of a site.
type DomainFault struct {
	App, Kind, Text string
}

// DomainFaults returns the faults that this POP has noticed. That of a single domain is none of them.
func (m *Manager) DomainFaults() (all []DomainFault) {
	p, state, err := m.readRows()
	if err != nil || len(state.names.sites) == 0 {
		return nil
	}
	add := func(site *mesh.Service, kind, text string) {
		if text != "" {
			all = append(all, DomainFault{site.App, kind, text})
		}
	}
	for _, site := range state.names.sites {
		add(site, "question", m.asker.fault(site))
	}
	first := state.names.sites[0]
	renewals, _ := m.renewalFault.Load().(string)
	add(first, "renewals", renewals)
	if state.isFull(p.Snapshot.Certs) {
		add(first, "limit", fmt.Sprintf("the mesh has reached its limit of %d custom domains, so no further one gets a certificate", maxDomains))
	}
	if m.budget.shortFor(m.mesh.Now()) > maxShortage {
		add(first, "budget", "new custom domains have been waiting for over an hour, because each POP orders only one of them a minute")
	}
	return all
}

// renewalFault returns a sentence if so many renewals have failed since the last certificate was issued that the customers
// are hardly to blame, and otherwise "". A refusal of the app counts too, because a deploy may have moved its path.
// The names of one registered domain count once. A small mesh needs fewer failures, because its renewals are rare.
func (s *domainSet) renewalFault() string {
	var lastSuccess time.Time
	var failing []*mesh.Cert
	for _, d := range s.byID {
		switch row := d.row; {
		case row.Chain == "":
		case row.Problem != "":
			failing = append(failing, row)
		case row.Ended.After(lastSuccess):
			lastSuccess = row.Ended
		}
	}
	customers, latest := map[string]bool{}, &mesh.Cert{}
	for _, row := range failing {
		if failsSince := earliest(row.Renew, row.Ended); failsSince.After(lastSuccess) {
			registered, _ := publicsuffix.EffectiveTLDPlusOne(row.Names[0]) // all invalid names count once
			customers[registered] = true
			latest = slices.MaxFunc([]*mesh.Cert{latest, row}, func(a, b *mesh.Cert) int { return a.Ended.Compare(b.Ended) })
		}
	}
	if len(customers) < min(max(len(s.byID)/10, minFailedRenewals), maxFailedRenewals) {
		return ""
	}
	return fmt.Sprintf("the last renewals of custom domains have all failed, for %d different customers (%s)", len(customers), mesh.Shorten(latest.Problem, 300))
}

// isFull reports whether the mesh has as many custom domains as it may.
func (s *heldState) isFull(certs mesh.Certs) bool { return certs.Len()-len(s.rows) >= maxDomains }
