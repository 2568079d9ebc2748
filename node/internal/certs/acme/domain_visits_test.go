package acme

import (
	"net/http"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// merges are the ways in which a POP that was cut off makes a domain lose its certificate.
var merges = map[string]func(m *memory){
	"late insert": func(m *memory) {
		m.edit(shop, func(row *mesh.Cert) { *row = mesh.Cert{ID: row.ID, Names: row.Names, Orders: row.Orders} })
	},
	"deletion": func(m *memory) { delete(m.certs, m.domainRow(shop).ID) },
}

func TestChainThatAMergeLosesIsWrittenBack(t *testing.T) {
	for name, merge := range merges {
		t.Run(name, func(t *testing.T) {
			withoutAuthority(t, func(t *testing.T, m *memory) {
				m.addIssued(shop)
				m.after(0)
				first := m.mustServeDomain(shop)
				merge(m)
				m.after(time.Second)
				m.after(settleTime)
				if m.mustServeDomain(shop) != first {
					t.Error("the domain has another certificate")
				}
				m.wantQuestions(0)
				m.wantRows(1)
			})
		})
	}
}

func TestRevokedOrExpiredChainIsNotWrittenBack(t *testing.T) {
	for end, prepare := range map[string]func(m *memory){
		"expired": func(m *memory) { m.now = m.now.Add(90 * day) },
		"revoked": func(m *memory) {
			m.edit(shop, func(row *mesh.Cert) { row.Orders.RevokedKey = row.Orders.Issued[0].Key })
			m.after(0)
		},
	} {
		for name, merge := range merges {
			t.Run(end+" "+name, func(t *testing.T) {
				withoutAuthority(t, func(t *testing.T, m *memory) {
					m.addIssued(shop)
					m.after(0)
					prepare(m)
					m.app.status = http.StatusNotFound
					merge(m)
					m.after(time.Second)
					m.after(settleTime)
					m.wantRows(0)
				})
			})
		}
	}
}

func TestDeletionWhoseKeysFollowLaterIsNotWrittenBack(t *testing.T) {
	withoutAuthority(t, func(t *testing.T, m *memory) {
		m.addIssued(shop)
		m.after(0)
		p, _ := m.Picture()
		deletion := p.deletion(m.domainRow(shop))
		for _, part := range []Change{{DeletedCerts: deletion.DeletedCerts}, {DeletedKeys: deletion.DeletedKeys}, {}} {
			_ = m.Write(t.Context(), part) // it cannot fail
			m.after(settleTime - time.Second)
		}
		m.wantRows(0)
	})
}

func TestNewPOPGetsAllKeysOfDomainsWithoutAnOrder(t *testing.T) {
	for name, c := range map[string]struct {
		pop     string
		domains int
	}{
		"new name": {"d", 2 * trustedAfter},
		"old name": {"a", 2 * trustedAfter},

		"new name, several batches": {"d", maxVisits + 20},
		"old name, several batches": {"a", maxVisits + 20},
	} {
		t.Run(name, func(t *testing.T) {
			if c.domains > maxVisits {
				needs.Slow(t)
			}
			withoutAuthority(t, func(t *testing.T, m *memory) {
				m.addIssued(customers(c.domains)...)
				m.after(0)
				m.add(c.pop, "")
				m.after(0)
				m.after(0)
				m.alive = []string{c.pop} // it has had no handshake, and can get no more keys
				p, _ := m.Picture()
				m.pops[c.pop].mesh = frozenMesh{m, p}
				for _, name := range customers(c.domains) {
					m.mustServeDomain(name)
				}
				m.wantQuestions(0)
				m.wantRows(c.domains)
			})
		})
	}
}

func TestStepVisitsOnlyTheDomainThatHasChanged(t *testing.T) {
	withoutAuthority(t, func(t *testing.T, m *memory) {
		m.addIssued(customers(30)...)
		m.after(0)
		for _, pop := range m.pops {
			if due := pop.domains.dueForVisit(m.now.Add(interval)); len(due) > 0 || len(pop.domainKeys.opened) > 0 {
				t.Errorf("at rest, %d domains are due, and %d keys are open", len(due), len(pop.domainKeys.opened))
			}
		}
		pop := m.pops["a"]
		before := pop.held.state
		m.addIssued(shop)
		p, _ := m.Picture()
		state := pop.held.load(p.Snapshot, m.now)
		pop.followRows(p, state.names, m.now)
		if due := pop.domains.dueForVisit(m.now); len(due) != 1 || state != before {
			t.Errorf("after a new domain, %d are due; the services' certificates were read again: %t", len(due), state != before)
		}
	})
}

func TestDomainsStayUntilTheyExpireWithoutTheOption(t *testing.T) {
	withoutAuthority(t, func(t *testing.T, m *memory) {
		m.addIssued(shop)
		m.after(0)
		m.askPath = ""
		m.after(89 * day)
		m.mustServeDomain(shop)
		m.after(day)
		m.wantQuestions(0)
		m.wantRows(0)
	})
}
