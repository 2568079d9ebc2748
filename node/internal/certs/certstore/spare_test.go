package certstore_test

import (
	"crypto/tls"
	"crypto/x509"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/node/internal/certs/certstore"
	"github.com/rs/zerolog"
)

// TestSpareAndExpiredGiveWay: which of several ordered certificates a client gets.
func TestSpareAndExpiredGiveWay(t *testing.T) {
	now := time.Now()
	ordered := func(id string, days int, spareFor []string, names ...string) certstore.Ordered {
		leaf := &x509.Certificate{DNSNames: names, NotBefore: now.AddDate(0, 0, -90), NotAfter: now.AddDate(0, 0, days)}
		return certstore.Ordered{Name: id, SpareFor: spareFor, Cert: tls.Certificate{Certificate: [][]byte{[]byte(id)}, Leaf: leaf}}
	}
	store := certstore.New(zerolog.Nop())
	store.SetOrdered([]certstore.Ordered{
		ordered("wildcard", 10, nil, "*.example.com"),
		ordered("expired", -1, nil, "old.example.com", "old.example.org", "gone.example.org"),
		ordered("spare", 80, []string{"www.example.com", "example.com", "old.example.org"}, "www.example.com", "example.com", "old.example.org", "removed.example.org"),
		ordered("unused", 80, []string{"shop.example.com"}, "shop.example.com"),
	})
	for name, want := range map[string]string{
		"www.example.com": "wildcard", "shop.example.com": "wildcard", "old.example.com": "wildcard", "example.com": "spare",
		"old.example.org": "spare", "gone.example.org": "expired", "removed.example.org": "none", "": "wildcard",
	} {
		got := "none"
		if c, _ := store.GetCertificate(&tls.ClientHelloInfo{ServerName: name}, []string{"*", "a.example.com"}); c != nil {
			got = string(c.Certificate[0])
		}
		if got != want {
			t.Errorf("%q gets the certificate %s, want %s", name, got, want)
		}
	}
	if all := store.Info(); len(all) != 3 {
		t.Errorf("in use: %v, want all but the unused spare", all)
	}
}

func TestEndsSoon(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Now()
	for _, test := range []struct {
		lifetime, left time.Duration
		want           bool
	}{{90 * day, 15 * day, false}, {90 * day, 13 * day, true}, {day, 8 * time.Hour, false}, {day, 5 * time.Hour, true}, {day, -time.Hour, true}} {
		end := now.Add(test.left)
		if got := certstore.EndsSoon(end.Add(-test.lifetime), end, now); got != test.want {
			t.Errorf("%s of %s are left: %v", test.left, test.lifetime, got)
		}
	}
}
