package acme

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"
)

func TestNameThatAllPOPsAreAskedForGetsOneOrder(t *testing.T) {
	t.Parallel()
	m, authority := domainMesh(t)
	own, before := m.mustServe(www), authority.orders.Load()
	var questions []<-chan struct{}
	for _, pop := range m.pops {
		questions = append(questions, pop.Demand(t.Context(), m.site(), shop, visitor))
	}
	for _, done := range questions {
		<-done
	}
	m.after(0)
	m.mustServeDomain(shop)
	m.after(time.Hour)
	if n := authority.orders.Load() - before; n != 1 || !m.mustServe(www).Equal(own) {
		t.Errorf("%d orders, want 1, and the site's certificate unchanged", n)
	}
	if s := m.pops["b"].List(shop); len(s) != 1 || !s[0].IsDomain || len(s[0].Leaf.DNSNames) != 1 || len(m.pops["b"].List("")) != 1 {
		t.Errorf("want the domain listed only by its name, and alone in its certificate: %+v", s)
	}
}

func TestRefusalBeforeTheFirstOrderDeletesTheRow(t *testing.T) {
	withoutAuthority(t, func(t *testing.T, m *memory) {
		m.demand("a", shop)
		m.app.status = http.StatusNotFound
		m.after(0)
		m.wantQuestions(2)
		m.wantRows(0)
	})
}

func TestRefusedDomainIsAskedAboutDailyUntilItExpires(t *testing.T) {
	withoutAuthority(t, func(t *testing.T, m *memory) {
		m.addIssued(shop)
		first := m.mustServeDomain(shop)
		m.app.status = http.StatusNotFound
		m.after(87 * day)
		for days := 1; days <= 3; days++ {
			m.after(day - time.Hour)
			m.wantQuestions(days)
			if problem := m.domainRow(shop).Problem; m.mustServeDomain(shop) != first || !strings.Contains(problem, "the app refuses") {
				t.Fatalf("day %d: want the first certificate, and the refusal in %q", days, problem)
			}
			m.after(time.Hour)
		}
		m.wantRows(0)
		m.wantFaults("")
	})
}

func TestRefusedDomainIsRenewedWhenTheAppAllowsItAgain(t *testing.T) {
	t.Parallel()
	m, authority := domainMesh(t)
	first := m.orderFor(shop)
	m.app.status = http.StatusNotFound
	if err := m.pops["a"].Renew(t.Context(), shop); err != nil {
		t.Fatal(err)
	}
	m.after(time.Second)
	authority.wantIssued(t, 2)
	m.app.status = http.StatusOK
	m.after(day)
	if m.mustServeDomain(shop) == first || m.domainRow(shop).Problem != "" {
		t.Errorf("want a new certificate and no problem: %+v", m.pops["a"].List(shop))
	}
}

func TestDomainIsRenewedAfterADayWithoutAnAnswerAndKeepsNoPrevious(t *testing.T) {
	t.Parallel()
	m, _ := domainMesh(t)
	first := m.orderFor(shop)
	m.app.status, m.app.testStatus = 0, 0
	m.after(day)
	if m.mustServeDomain(shop) != first {
		t.Error("the certificate has changed before its time")
	}
	m.makeRenewalDue(shop)
	m.after(time.Second)
	if m.mustServeDomain(shop) == first || m.domainRow(shop).Orders.Previous != "" {
		t.Error("want a new certificate, and no previous one")
	}
	m.wantRows(1)
}

func TestDomainIsDeletedAfterEightFailuresWhichAreNoFault(t *testing.T) {
	t.Parallel()
	m, authority := domainMesh(t)
	m.alive = []string{"a"}
	authority.block(t, shop)
	m.demand("a", shop)
	m.after(0)
	for failures := int64(1); failures < 8; failures++ {
		sum := m.pops["a"].Domains()
		if row := m.domainRow(shop); row.Failures != failures || sum.Failing != 1 || !strings.Contains(row.Problem, "use another name") {
			t.Fatalf("want %d failures, with a remedy for the customer: %+v, %+v", failures, row, sum)
		}
		m.wantFaults("")
		m.after(retryPause(failures))
	}
	m.wantRows(0)
}

func TestFailedRenewalsOfThreeCustomersAreAFaultUntilAnOrderSucceeds(t *testing.T) {
	t.Parallel()
	m, authority := domainMesh(t)
	m.alive = []string{"a"}
	names := registeredDomains(4)
	m.addIssued(names...)
	m.after(time.Second)
	authority.refuseOrders(http.StatusForbidden, "")
	m.makeRenewalDue(names[:2]...)
	for range 4 { // with further attempts
		m.after(30 * time.Second)
	}
	m.wantFaults("")
	m.makeRenewalDue(names[2])
	m.after(0)
	m.wantFaults("renewals")
	m.mustServeDomain(names[0])

	authority.intercept = nil
	m.orderFor(shop)
	m.wantFaults("")

	authority.refuseOrders(http.StatusForbidden, "")
	m.after(time.Hour) // the three fail again, but have been failing since before that success
	m.after(time.Second)
	for _, name := range names[:3] {
		if row := m.domainRow(name); row.Problem == "" || !row.Ended.After(m.domainRow(shop).Ended) {
			t.Fatalf("want another failure of %s, got %q at %s", name, row.Problem, row.Ended)
		}
	}
	m.wantFaults("")
}

// refuseRenewals lets the app refuse the renewals of domains, and takes enough steps for all.
func (m *memory) refuseRenewals(names ...string) {
	m.t.Helper()
	m.app.status = http.StatusNotFound
	m.after(time.Second)
	m.makeRenewalDue(names...)
	for range names {
		m.after(time.Second)
	}
	for _, name := range names {
		if problem := m.domainRow(name).Problem; !strings.Contains(problem, "the app refuses") {
			m.t.Fatalf("%s has the problem %q, want a refusal", name, problem)
		}
	}
}

func TestRefusedRenewalsOfATenthOfTheDomainsAreAFault(t *testing.T) {
	t.Parallel()
	for domains, threshold := range map[int]int{3: 3, 50: 5, 110: 10} {
		t.Run(fmt.Sprintf("%d of %d", threshold, domains), func(t *testing.T) {
			withoutAuthority(t, func(t *testing.T, m *memory) {
				m.alive = []string{"a"}
				names := registeredDomains(domains)
				m.addIssued(names...)
				m.refuseRenewals(names[1:threshold]...)
				m.wantFaults("")
				m.refuseRenewals(names[0])
				m.wantFaults("renewals")
				if text := m.pops["a"].DomainFaults()[0].Text; !strings.Contains(text, "the app refuses this name (status 404)") {
					t.Errorf("want the reason in %q", text)
				}
			})
		})
	}
}

func TestRefusedRenewalsOfOneCustomerAreNoFault(t *testing.T) {
	withoutAuthority(t, func(t *testing.T, m *memory) {
		m.alive = []string{"a"}
		m.addIssued(customers(12)...)
		m.refuseRenewals(customers(12)...)
		m.wantFaults("")
	})
}

func TestBudgetAllows50FirstOrdersAndThenOneAMinuteAlsoAfterARestart(t *testing.T) {
	t.Parallel()
	m, authority := domainMesh(t)
	m.alive = []string{"a"}
	names := customers(54)
	m.addIssued(names[:48]...)
	m.addWaiting(names[48:]...)
	wantOrdered := func(wait time.Duration, want int64) {
		t.Helper()
		m.after(wait)
		authority.wantIssued(t, 1+want)
	}
	m.restart("a")
	m.after(0)
	wantOrdered(time.Second, 2)
	wantOrdered(57*time.Second, 2)
	wantOrdered(2*time.Second, 3)
	m.restart("a")
	wantOrdered(58*time.Second, 3)
	wantOrdered(2*time.Second, 4)

	m.makeRenewalDue(names[0]) // renewals need no budget
	wantOrdered(0, 5)
	m.preview = []string{"preview.example.com"} // nor do services
	wantOrdered(0, 6)
}

func TestHourOfWaitingForTheBudgetIsAFault(t *testing.T) {
	withoutAuthority(t, func(t *testing.T, m *memory) {
		m.alive = []string{"a"}
		m.after(0)
		m.addWaiting(shop)
		m.pops["a"].budget.add(orderBurst, m.now)
		m.after(0)
		for range 61 {
			m.wantFaults("")
			m.pops["a"].budget.add(1, m.now) // another domain takes the next order
			m.after(time.Minute)
		}
		m.wantFaults("budget")
		m.now = m.now.Add(10 * time.Minute)
		m.wantFaults("")
	})
}

func TestServicesAreOrderedBeforeDomains(t *testing.T) {
	t.Parallel()
	m, authority := domainMesh(t)
	m.addIssued(customers(5)...)
	m.addWaiting(shop)
	m.makeRenewalDue(append(customers(5), www)...)
	m.alive, m.preview = []string{"a"}, []string{"preview.example.com"}
	m.pops["a"].step(t.Context()) // starts two orders
	m.pops["a"].tasks.Wait()
	m.pops["a"].domainTasks.Wait()
	authority.wantIssued(t, 3)
	m.wantQuestions(0)
}

func TestRateLimitForADomainPausesOnlyDomains(t *testing.T) {
	t.Parallel()
	m, authority := domainMesh(t)
	m.alive = []string{"a"}
	authority.refuseOrders(http.StatusTooManyRequests, "3600")
	m.demand("a", shop)
	m.after(0)

	authority.intercept = nil
	const next = "next.example.net"
	m.demand("a", next)
	m.preview = []string{"preview.example.com"}
	m.after(time.Second)
	if m.domainRow(m.preview[0]).Chain == "" || !m.domainRow(next).Started.IsZero() {
		t.Error("want a certificate for the service, and no order for the domain")
	}
	m.after(refusalPause)
	m.mustServeDomain(next)
}

func TestRenewAndRevokeTakeADomainOnlyByItsName(t *testing.T) {
	t.Parallel()
	m, _ := domainMesh(t)
	last, pop := m.orderFor(shop), m.pops["b"]
	revoke := func(name string) error {
		_, err := pop.Revoke(t.Context(), Revocation{Name: name})
		return err
	}
	for _, c := range []struct {
		name     string
		command  func() error
		replaces bool
	}{
		{"renew all", func() error { return pop.Renew(t.Context(), "") }, false},
		{"renew the app", func() error { return pop.Renew(t.Context(), "web") }, false},
		{"revoke the app", func() error { return revoke("web") }, false},
		{"renew the domain", func() error { return pop.Renew(t.Context(), "Shop.example.org.") }, true},
		{"revoke the domain", func() error { return revoke(shop) }, true},
		{"replace all", func() error { return pop.ReplaceAll(t.Context()) }, true},
	} {
		if err := c.command(); err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		m.after(time.Second)
		now := m.mustServeDomain(shop)
		if replaced := now != last; replaced != c.replaces {
			t.Errorf("%s: the domain's certificate was replaced: %t", c.name, replaced)
		}
		last = now
		m.wantRows(1)
	}
}

func TestRevocationEndsADomainThatTheAppRefuses(t *testing.T) {
	t.Parallel()
	m, _ := domainMesh(t)
	m.orderFor(shop)
	m.app.status = http.StatusNotFound
	if _, err := m.pops["a"].Revoke(t.Context(), Revocation{Name: shop}); err != nil {
		t.Fatal(err)
	}
	for range 2 { // the second time, a POP could write it back
		m.after(settleTime)
		m.wantRows(0)
	}
	if m.domainCert(shop) != "" {
		t.Error("the revoked certificate is still served")
	}
}
