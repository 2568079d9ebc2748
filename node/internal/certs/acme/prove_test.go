package acme

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"math/big"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/dnsprovider"
)

// recordMethods makes the authority note the type of the first challenge in the row, each time that it starts a check.
func recordMethods(m *memory, authority *pebble) *[]string {
	var methods []string
	authority.intercept = func(_ http.ResponseWriter, r *http.Request) bool {
		if strings.HasPrefix(r.URL.Path, "/chalZ/") {
			methods = append(methods, m.row().Challenges[0].Type)
		}
		return false
	}
	return &methods
}

func TestFirstCertificateIsProvedAtPort443(t *testing.T) {
	t.Parallel()
	for offered, want := range map[string][]string{"tls-alpn-01": {"tls-alpn-01", "http-01"}, "other-01": {"http-01", "http-01"}} {
		authority := startPebble(t, 90*day, false)
		authority.rewrite = func(_ http.Header, body []byte) []byte {
			return bytes.ReplaceAll(body, []byte("tls-alpn-01"), []byte(offered))
		}
		m, _ := newMesh(t, authority.directory)
		methods := recordMethods(m, authority)
		m.http = true
		m.after(0)
		if orders := authority.orders.Load(); orders != 1 {
			t.Errorf("%s: %d orders for the first certificate", offered, orders)
		}
		m.alive = slices.DeleteFunc(m.alive, func(pop string) bool { return pop == m.certs[m.row().ID].POP }) // its account has proved the name
		m.setRenewalTime(m.now)
		if m.after(time.Second); !slices.Equal(*methods, want) {
			t.Errorf("%s: the first order and the renewal have used %v, want %v", offered, *methods, want)
		}
	}
}

func TestReasonIsSeenIfManyNamesFail(t *testing.T) {
	x := &order{Manager: &Manager{cfg: Config{DNS: &dnsprovider.Provider{}}}, failed: map[string]error{}}
	for i := range 100 {
		name := fmt.Sprintf("shop%d.example.com", i)
		x.needed.names, x.failed[name] = append(x.needed.names, name), errNoMethod
	}
	if problem := x.problem(x.row, nil); !strings.Contains(problem, errNoMethod.Error()) {
		t.Errorf("problem: %s", problem)
	}
}

func TestPOPWithAPartialCertificateKeepsItsTurn(t *testing.T) {
	t.Parallel()
	authority := startPebble(t, 90*day, false)
	authority.block(t, shop)
	m, _ := newMesh(t, authority.directory)
	m.names = []string{shop, www}
	var pops []string
	for range 3 { // only the first order gives a certificate
		m.after(time.Hour)
		pops = append(pops, m.row().POP)
	}
	if pops[1] != pops[0] || pops[2] == pops[1] {
		t.Errorf("the orders were placed by %v", pops)
	}
}

func TestEachRefusalOfAReplacementIsJudgedByItself(t *testing.T) {
	t.Parallel()
	for status, want := range map[int]int64{http.StatusForbidden: 2, http.StatusTooManyRequests: 1} {
		authority := startPebble(t, 90*day, false)
		m, pops := newMesh(t, authority.directory)
		manager := pops[m.alive[0]]
		ca := manager.newAuthority(authority.directory)
		defer ca.close()
		if err := manager.logIn(t.Context(), ca); err != nil {
			t.Fatal(err)
		}
		ca.retryAfter = time.Hour // an earlier refusal was about another name
		authority.refuseOrders(status, "")
		_, err := newOrder(t.Context(), ca, []string{shop}, &x509.Certificate{SerialNumber: big.NewInt(1), AuthorityKeyId: []byte{1}})
		if orders := int64(authority.orders.Load()); err == nil || orders != want {
			t.Errorf("status %d: %d orders, %v", status, orders, err)
		}
	}
}
