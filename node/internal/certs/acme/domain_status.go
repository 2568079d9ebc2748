package acme

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// This file tells operators and apps about custom domains.

const (
	maxListedDomains = 100       // that fail
	maxShortage      = time.Hour // of the budget, from which it is a fault
)

// DomainSummary counts the custom domains of the mesh.
type DomainSummary struct {
	Apps                    []string // of the sites; nil if there is none
	Total, Waiting, Failing int      // a waiting one has neither a certificate nor a failed order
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
		if !state.names.isDomainRow(row) || state.names.refusal(row.Names[0]) != "" {
			continue
		}
		sum.Total++
		if row.Problem != "" {
			failing = append(failing, row.Names[0])
		} else if row.Chain == "" {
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

// stateFor returns state, or one with only the custom domain of this name if that has a row.
func (m *Manager) stateFor(name string, p Picture, state *heldState) *heldState {
	row := p.Snapshot.Certs.Get(plainName(name))
	isOfService := slices.ContainsFunc(state.needed, func(w neededCert) bool { return w.matches(name) })
	if row == nil || isOfService || !state.names.isDomainRow(row) {
		return state
	}
	only := &heldState{names: state.names, rows: []mesh.Cert{*row}, chains: map[string]heldCert{}}
	if state.names.refusal(row.Names[0]) == "" {
		only.setNeeded([]neededCert{state.names.neededDomain(row.Names[0])})
	}
	for _, chain := range []string{row.Chain, row.Orders.Previous} {
		only.chains[chain], _ = m.openDomain(m.held.sealedCert(chain, p.Snapshot.Certs)) // List reports a missing key
	}
	return only
}

// ExplainDomain returns why a name that List does not know has no certificate. If ask is set, it asks the app, and orders
// nothing. It returns false if no site has custom domains.
func (m *Manager) ExplainDomain(ctx context.Context, name string, ask bool) (s Status, ok bool) {
	p, state, err := m.readRows()
	if err != nil || len(state.names.sites) == 0 {
		return s, false
	}
	name = plainName(name)
	s = Status{Names: []string{name}, Missing: []string{name}, IsDomain: true, Problem: state.names.refusal(name)}
	switch {
	case s.Problem != "":
	case state.isFull(p.Snapshot.Certs):
		s.Problem = fmt.Sprintf("the limit of %d custom domains is reached", maxDomains)
	case ask && m.demands.admit(netip.Addr{}):
		s.Problem = m.asker.askAll(ctx, state.names.sites, name).reason
		if s.Problem == "" {
			s.Problem = fmt.Sprintf("the app allows this name, and its first visit orders the certificate: point the name at %s, and open https://%s/",
				state.names.sites[0].Host(), name)
		}
	default:
		s.Problem = fmt.Sprintf("this name has had no visit since the app allows it: point it at %s by a CNAME or ALIAS record, and open https://%s/",
			state.names.sites[0].Host(), name)
	}
	return s, true
}

// DomainTest returns a function that reports whether a site would ask its app about a name.
func (m *Manager) DomainTest() func(name string) bool {
	_, state, err := m.readRows()
	return func(name string) bool { return err == nil && state.names.refusal(name) == "" }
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
	add(first, "renewals", m.renewals.fault())
	if state.isFull(p.Snapshot.Certs) {
		add(first, "limit", fmt.Sprintf("the mesh has reached its limit of %d custom domains, so no further one gets a certificate", maxDomains))
	}
	if m.budget.shortFor(m.mesh.Now()) > maxShortage {
		add(first, "budget", "new custom domains have been waiting for over an hour, because each POP orders only one of them a minute")
	}
	return all
}

// isFull reports whether the mesh has as many custom domains as it may.
func (s *heldState) isFull(certs mesh.Certs) bool { return certs.Len()-len(s.rows) >= maxDomains }
