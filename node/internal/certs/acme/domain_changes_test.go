package acme

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

func TestNewServiceInTheRegisteredDomainRefusesOnlyFirstOrders(t *testing.T) {
	t.Parallel()
	const old, waiting = "old.example.org", "waiting.example.org"
	m, _ := domainMesh(t)
	first, pop := m.orderFor(old), m.pops["a"]
	m.addWaiting(waiting)
	m.preview = []string{"blog.example.org"}
	m.makeRenewalDue(old)
	m.after(time.Second)
	if m.mustServeDomain(old) == first {
		t.Error("the domain was not renewed")
	}
	if total, err := pop.Domains().Total, pop.Renew(t.Context(), old); total != 1 || err != nil || len(pop.List(old)) != 1 {
		t.Errorf("%d domains, the list %+v, and Renew returns %v", total, pop.List(old), err)
	}
	m.demand("a", waiting)
	if s, _ := pop.ExplainDomain(t.Context(), waiting, true); m.domainRow(waiting).ID != "" || !strings.Contains(s.Problem, "reserved") {
		t.Errorf("a name without a certificate has the row %+v and the problem %q", m.domainRow(waiting), s.Problem)
	}
	m.preview = []string{"*.example.org"}
	if total := pop.Domains().Total; total != 0 {
		t.Errorf("%d domains, although a service has a wildcard for the name", total)
	}
}

func TestListRenewAndRevokeTakeANameInUnicode(t *testing.T) {
	t.Parallel()
	const typed, name = "Bücher.example.org.", "xn--bcher-kva.example.org"
	m, _ := domainMesh(t)
	first, pop := m.orderFor(name), m.pops["a"]
	if err := pop.Renew(t.Context(), typed); err != nil || len(pop.List(typed)) != 1 {
		t.Fatalf("the list %+v, and Renew returns %v", pop.List(typed), err)
	}
	m.after(time.Second)
	if m.mustServeDomain(name) == first {
		t.Error("the domain was not renewed")
	}
	if revoked, err := pop.Revoke(t.Context(), Revocation{Name: typed}); len(revoked) != 1 || err != nil {
		t.Errorf("%d certificates were revoked: %v", len(revoked), err)
	}
}

func TestDomainOfASiteWithoutTheOptionIsShownAsNotRenewed(t *testing.T) {
	withoutAuthority(t, func(t *testing.T, m *memory) {
		m.addIssued(shop)
		m.askPath = ""
		s, ok := m.pops["a"].ExplainDomain(t.Context(), shop, true)
		if !ok || s.Leaf == nil || len(s.Missing) > 0 || !strings.Contains(s.Problem, "not renewed, because no site has --on-demand-tls") {
			t.Errorf("found: %t, %+v", ok, s)
		}
		m.names = []string{www}
		if s, ok := m.pops["a"].ExplainDomain(t.Context(), shop, true); ok {
			t.Errorf("no site serves the domain, but it is shown: %+v", s)
		}
	})
}

// fullDisk is the mesh as all POPs see it while one of them is failing.
type fullDisk struct {
	*memory
	pop string
}

func (f fullDisk) Picture() (Picture, bool) {
	p, ok := f.memory.Picture()
	p.Failing = []string{f.pop}
	return p, ok
}

func (m *memory) fillDisk(pop string) {
	for _, manager := range m.pops {
		manager.mesh = fullDisk{m, pop}
	}
}

func TestFirstOrderDoesNotWaitForAFailingPOP(t *testing.T) {
	t.Parallel()
	m, authority := domainMesh(t)
	ranked := rankPOPs(mesh.CertID([]string{shop}), m.alive)
	m.fillDisk(ranked[0])
	m.orderFor(shop)
	authority.wantIssued(t, 2)
	if got := m.domainRow(shop).POP; got != ranked[1] {
		t.Errorf("POP %s has ordered, want the second of %v", got, ranked)
	}
}

// noWrites is the mesh of a POP that has not noticed yet that its disk is full.
type noWrites struct{ *memory }

func (noWrites) Write(context.Context, Change) error { return errors.New("disk is full") }

func TestFailingPOPNamesItsFaultInsteadOfTheCustomersDNS(t *testing.T) {
	withoutAuthority(t, func(t *testing.T, m *memory) {
		m.fillDisk("a")
		m.pops["b"].mesh = noWrites{m}
		m.demand("b", shop)
		for pop, want := range map[string]string{"a": "POP a has failed to write", "b": "POP b has failed to write", "c": "point it at"} {
			if s, _ := m.pops[pop].ExplainDomain(t.Context(), shop, true); !strings.Contains(s.Problem, want) {
				t.Errorf("%q, want %q", s.Problem, want)
			}
		}
	})
}
