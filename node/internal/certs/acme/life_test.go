package acme

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
)

const www, shop = "www.example.com", "shop.example.org"

func TestCertificateStaysThroughChangesOfNames(t *testing.T) {
	t.Parallel()
	m, authority := servingMesh(t, www)
	first := m.mustServe(www)
	authority.refuseOrders(http.StatusForbidden, "")
	for _, names := range [][]string{{www, shop}, {"*", www}, {"*.example.com"}, {www}} {
		m.names = names
		m.after(time.Second)
		for _, name := range []string{www, ""} {
			if !m.mustServe(name).Equal(first) {
				t.Errorf("with the names %v, %q has another certificate", names, name)
			}
		}
	}
	m.names = nil
	m.after(time.Second)
	if m.served(www) != nil {
		t.Error("the certificate of a service that was removed is still in use")
	}
	m.after(91 * day)
	if len(m.certs)+len(m.seals) > 0 {
		t.Errorf("%d rows and %d private keys are left after the end of the certificate", len(m.certs), len(m.seals))
	}
}

func TestLoadNeedsNoOtherPOP(t *testing.T) {
	t.Parallel()
	m, _ := servingMesh(t, www)
	m.alive = []string{"b"}
	m.restart("b")
	m.pops["b"].mesh = waitingMesh{m}
	m.pops["b"].Load()
	m.mustServe(www)
}

// waitingMesh is the mesh of a POP that has not heard the others.
type waitingMesh struct{ *memory }

func (w waitingMesh) Picture() (Picture, bool) {
	p, _ := w.memory.Picture()
	return Picture{Snapshot: p.Snapshot}, false
}

func TestCoveredNamesAreLeftOut(t *testing.T) {
	t.Parallel()
	m, _ := servingMesh(t, "*", "*.example.com", www, "example.com", "a.b.example.com")
	got := slices.Sorted(slices.Values(m.mustServe(www).DNSNames))
	if want := []string{"*.example.com", "a.b.example.com", "example.com"}; !slices.Equal(got, want) {
		t.Errorf("the certificate has %v, want %v", got, want)
	}
}

// TestOneNameFails: the other name gets its renewal, the one that fails keeps the old certificate, and no try
// costs a further certificate.
func TestOneNameFails(t *testing.T) {
	t.Parallel()
	m, authority := servingMesh(t, shop, www)
	first := m.mustServe(www)
	authority.block(t, shop)
	m.setRenewalTime(m.now)
	m.after(time.Second)
	if m.mustServe(www).Equal(first) || !m.mustServe(shop).Equal(first) {
		t.Errorf("want a new certificate for %s, and the old one for %s", www, shop)
	}
	if s := m.pops["a"].List(shop)[0]; !slices.Equal(s.Missing, []string{shop}) || !strings.Contains(s.Problem, shop) || s.Next.Sub(m.now) != time.Minute {
		t.Errorf("status: %+v", s)
	}
	m.after(time.Minute)
	if err := m.pops["b"].Renew(t.Context(), "web"); err != nil {
		t.Fatal(err)
	}
	m.after(time.Second)
	if got := m.row().Failures; got != 3 {
		t.Errorf("%d failures, want 3", got)
	}
	authority.wantIssued(t, 2)

	if err := m.pops["b"].ReplaceAll(t.Context()); err != nil {
		t.Fatal(err)
	}
	m.after(time.Second)
	if !m.mustServe(shop).Equal(first) {
		t.Errorf("after a second renewal, %s has lost its certificate", shop)
	}
	if _, err := m.pops["b"].Revoke(t.Context(), Revocation{Name: "web", Previous: true}); !errors.Is(err, ErrNotReplaced) {
		t.Errorf("the only certificate for %s is revoked as a previous one: %v", shop, err)
	}
}

// setRenewalTime sets the renewal time of the service's certificate.
func (m *memory) setRenewalTime(at time.Time) {
	row := m.row()
	row.Renew = at
	m.certs[row.ID] = row
}

func TestNextOrder(t *testing.T) {
	now := time.Now()
	never := now.Add(60 * day)
	for _, test := range []struct {
		what    string
		row     mesh.Cert
		replace time.Time
		want    time.Duration // from now; 0 if it is due
	}{
		{"there is none", mesh.Cert{}, atOnce, 0},
		{"there is one", mesh.Cert{Ended: now}, never, 60 * day},
		{"it has just failed", mesh.Cert{Failures: 1, Started: now, Ended: now}, atOnce, time.Minute},
		{"it has failed three times", mesh.Cert{Failures: 3, Started: now, Ended: now}, atOnce, 4 * time.Minute},
		{"it has often failed", mesh.Cert{Failures: 60, Started: now, Ended: now}, atOnce, 12 * time.Hour},
		{"it failed by a clock that was wrong", mesh.Cert{Failures: 1, Started: never, Ended: never}, atOnce, 0},
		{"a name fails and the others are due soon", mesh.Cert{Failures: 60, Started: now, Ended: now}, now.Add(time.Hour), time.Hour},
		{"the authority asks for a pause", mesh.Cert{Failures: 1, Started: now, Ended: now, Orders: mesh.CertOrders{RetryAfter: now.Add(day)}}, atOnce, day},
		{"the pause is from a wrong clock", mesh.Cert{Failures: 1, Started: now, Ended: now, Orders: mesh.CertOrders{RetryAfter: never}}, atOnce, time.Minute},
		{"an operator asks", mesh.Cert{Failures: 9, Orders: mesh.CertOrders{Requested: now, RetryAfter: now.Add(day)}}, never, 0},
		{"the order that an operator asked for was cut off", mesh.Cert{Started: now, Orders: mesh.CertOrders{Requested: now.Add(-time.Second)}}, never, 0},
	} {
		if got := max(nextOrder(test.row, heldCert{}, test.replace, now).Sub(now), 0); got != test.want {
			t.Errorf("%s: due in %s, want %s", test.what, got, test.want)
		}
	}
}

// TestAnotherPOPTries: only one POP reaches the authority, and it is the last in turn.
func TestAnotherPOPTries(t *testing.T) {
	t.Parallel()
	authority := startPebble(t, 90*day, false)
	walled := startPebble(t, 90*day, false)
	walled.refuseOrders(http.StatusForbidden, "")
	m, pops := newMesh(t, walled.directory)
	ranked := rankPOPs(m.row().ID, m.alive)
	pops[ranked[2]].cfg.Directory = authority.directory
	for i, pause := range []time.Duration{0, time.Minute, 2 * time.Minute} {
		if m.after(pause); m.row().POP != ranked[i] {
			t.Fatalf("order %d is by %s, want %s", i+1, m.row().POP, ranked[i])
		}
	}
	m.mustServe(www)
}

// TestNextPOPTakesOver: the responsible POP lives, but does not order, or dies while it orders.
func TestNextPOPTakesOver(t *testing.T) {
	t.Parallel()
	authority := startPebble(t, 90*day, false)
	m, pops := newMesh(t, authority.directory)
	row := m.row()
	ranked := rankPOPs(row.ID, m.alive)
	pops[ranked[0]].mesh, pops[ranked[2]].mesh = waitingMesh{m}, waitingMesh{m}
	row.POP, row.Started = ranked[2], m.now
	m.certs[row.ID] = row
	m.after(0)
	m.after(2 * time.Minute)
	authority.wantIssued(t, 0)
	m.alive = ranked[:2]
	m.after(time.Second)
	authority.wantIssued(t, 0)
	m.after(turnTime)
	authority.wantIssued(t, 1)
}

func TestRetryAfterIsKept(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	for _, status := range []int{http.StatusTooManyRequests, http.StatusServiceUnavailable} {
		authority := startPebble(t, 90*day, false)
		authority.refuseOrders(status, "7200")
		m, _ := newMesh(t, authority.directory)
		m.after(0)
		authority.intercept, m.dns = nil, "another address"
		m.after(119 * time.Minute)
		if n := authority.orders.Load(); n != 1 {
			t.Errorf("status %d: %d requests before Retry-After, want 1", status, n)
		}
		m.after(time.Minute)
		m.mustServe(www)
	}
}

func TestOrderFollowsDNS(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	authority := startPebble(t, 90*day, false)
	authority.refuseOrders(http.StatusForbidden, "")
	m, _ := newMesh(t, authority.directory)
	for range 10 {
		m.after(longestRetry)
	}
	authority.intercept = nil
	m.after(2 * dnsInterval)
	authority.wantIssued(t, 0)
	m.dns = "the address of a POP"
	m.after(dnsInterval)
	m.mustServe(www)
}

// TestTrial is not parallel, because it writes to staging.
func TestTrial(t *testing.T) {
	needs.Slow(t)
	authority, trial := startPebble(t, 90*day, false), startPebble(t, 90*day, false)
	staging[authority.directory] = trial.directory
	defer delete(staging, authority.directory)
	m, _ := newMesh(t, authority.directory)
	trial.block(t, www)
	if m.after(0); authority.orders.Load() > 0 || m.row().Failures != 1 {
		t.Errorf("a name failed in the trial: %d real orders, row %+v", authority.orders.Load(), m.row())
	}
	trial.refuseOrders(http.StatusServiceUnavailable, "86400")
	m.after(time.Minute)
	m.mustServe(www)
	trial.wantIssued(t, 0)
}

func TestOtherAuthority(t *testing.T) {
	t.Parallel()
	m, _ := servingMesh(t, www)
	row := m.row()
	row.Orders = mesh.CertOrders{} // as in stored rows from before 0.3
	m.certs[row.ID] = row
	m.after(time.Minute)
	other := startPebble(t, 90*day, false)
	for _, pop := range m.alive {
		other.wantIssued(t, 0)
		m.pops[pop].cfg.Directory = other.directory
		m.restart(pop)
		m.after(0)
		m.after(time.Hour)
	}
	other.wantIssued(t, 1)
	if other.GetCertificateBySerial(m.mustServe(www).SerialNumber) == nil {
		t.Error("the certificate of the first authority is served")
	}
}

func TestPrivateKeysReachAllPOPs(t *testing.T) {
	t.Parallel()
	m, authority := servingMesh(t, www)
	m.add("new", authority.directory)
	m.add("b", authority.directory) // a new machine with an old name cannot decrypt its copy
	m.after(time.Second)
	m.mustServe(www)

	delete(m.keys, "c")
	m.alive = slices.DeleteFunc(m.alive, func(pop string) bool { return pop == "c" })
	if err := m.pops["a"].ReplaceAll(t.Context()); err != nil {
		t.Fatal(err)
	}
	m.after(time.Second)
	authority.wantIssued(t, 2)
	if _, has := m.seals[mesh.CertKey{Key: fingerprint(m.mustServe(www)), POP: "c"}]; has {
		t.Error("a POP that was forgotten has got the new key")
	}
}

func TestLostPrivateKey(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		away []string
		wait time.Duration
	}{{nil, settleTime}, {[]string{"b"}, keyTimeout}} {
		m, authority := servingMesh(t, www)
		m.alive, m.away = nil, test.away
		m.add("new", authority.directory)
		m.after(0)
		m.after(test.wait - time.Second)
		authority.wantIssued(t, 1)
		m.after(time.Second)
		m.mustServe(www)
	}
}

// TestThreeAWeek: the authority says of each certificate that it has to be replaced at once, as after a revocation.
func TestThreeAWeek(t *testing.T) {
	t.Parallel()
	m, authority := servingMesh(t, www)
	for range 4 {
		if err := authority.SetARIResponse(m.mustServe(www).SerialNumber, `{"suggestedWindow":{"start":"2020-01-01T00:00:00Z","end":"2020-01-01T00:30:00Z"}}`); err != nil {
			t.Fatal(err)
		}
		m.after(hintInterval)
	}
	authority.wantIssued(t, 3)
	if s := m.pops["a"].List("")[0]; !strings.Contains(s.Problem, "three certificates") || s.Next.Sub(m.now).Round(time.Minute) != 6*day {
		t.Errorf("status: %+v", s)
	}
	if err := m.pops["c"].Renew(t.Context(), "WWW.example.com."); err != nil {
		t.Fatal(err)
	}
	m.after(time.Second)
	authority.wantIssued(t, 4)
}

// TestRenewalByAnotherPOP: the POP that renews has another account, and the address of the operator has changed.
func TestRenewalByAnotherPOP(t *testing.T) {
	t.Parallel()
	m, authority := servingMesh(t, www)
	first := m.row().POP
	for _, pop := range []string{rankPOPs(m.row().ID, m.alive)[1], first} {
		m.alive = []string{pop}
		m.pops[pop].cfg.Email = "operator@example.com"
		m.now = m.now.Add(time.Second)
		if err := m.pops[pop].Renew(t.Context(), ""); err != nil {
			t.Fatal(err)
		}
		m.after(0)
	}
	authority.wantIssued(t, 3)
	if len(m.seals) != 6 {
		t.Errorf("%d copies of private keys, want those of two certificates", len(m.seals))
	}
	key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), m.pops[first].own.Derive("acme account"))
	if err != nil {
		t.Fatal(err)
	}
	account, err := authority.GetAccountByKey(key.Public())
	if err != nil || account == nil || !slices.Equal(account.Contact, []string{"mailto:operator@example.com"}) {
		t.Errorf("the authority writes to %+v, %v", account, err)
	}
}

// TestHintAfterRequest: a renewal time that was set while the authority was answering stays.
func TestHintAfterRequest(t *testing.T) {
	t.Parallel()
	m, authority := servingMesh(t, www)
	m.setRenewalTime(m.now.Add(day))
	row := m.row()
	authority.intercept = func(_ http.ResponseWriter, r *http.Request) bool {
		return strings.Contains(r.URL.Path, "renewalInfo") && m.Write(t.Context(), Change{Renewals: map[string]time.Time{row.ID: atOnce}}) != nil
	}
	m.pops["a"].updateRenewal(t.Context(), row, m.mustServe(www))
	if got := m.row().Renew; !got.Equal(atOnce) {
		t.Errorf("the next renewal is at %s", got)
	}
}

func TestRevoke(t *testing.T) {
	t.Parallel()
	m, authority := servingMesh(t, www)
	revoke := func(r Revocation, want int) {
		t.Helper()
		m.now = m.now.Add(time.Second)
		revoked, err := m.pops["b"].Revoke(t.Context(), r)
		if len(revoked) != want || errors.Is(err, ErrNoCertificate) != (want == 0) {
			t.Fatalf("%+v: %d revoked, want %d: %v", r, len(revoked), want, err)
		}
		m.after(time.Second)
		for _, leaf := range revoked {
			if authority.GetRevokedCertificateBySerial(leaf.SerialNumber) == nil || leaf.Equal(m.served(www)) {
				t.Errorf("%+v: the certificate is not revoked, or still served", r)
			}
		}
	}
	revoke(Revocation{Name: shop}, 0)
	revoke(Revocation{Name: www, Previous: true}, 0)
	revoke(Revocation{Name: "web"}, 1)
	authority.wantIssued(t, 2)
	if err := m.pops["a"].ReplaceAll(t.Context()); err != nil {
		t.Fatal(err)
	}
	m.after(time.Second)
	revoke(Revocation{Name: www, Previous: true, Compromised: true}, 1)
	authority.wantIssued(t, 3)
	m.names = nil
	revoke(Revocation{Name: www}, 1)
	if len(m.certs)+len(m.seals) > 0 {
		t.Errorf("%d rows and %d private keys are left", len(m.certs), len(m.seals))
	}
}

func TestExternalAccountBinding(t *testing.T) {
	t.Parallel()
	const key = "c2VjcmV0LW9mLXRoZS1vcGVyYXRvci1hdC10aGUtYXV0aG9yaXR5"
	authority := startPebble(t, 90*day, true)
	if err := authority.AddExternalAccountKeyByID("kid-1", key); err != nil {
		t.Fatal(err)
	}
	m, pops := newMesh(t, authority.directory)
	if m.after(0); !strings.Contains(m.row().Problem, "acme_eab_key_id") {
		t.Errorf("without a binding: %q", m.row().Problem)
	}
	for _, pop := range pops {
		pop.cfg.EABKeyID, pop.cfg.EABKey = "kid-1", key
	}
	m.after(time.Minute)
	m.mustServe(www)
}
