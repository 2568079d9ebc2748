package certs

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/node/internal/certs/acme"
	"github.com/edgeproxy/edgeproxy/node/internal/datalayer"
	"github.com/rs/zerolog"
)

const domain, day = "shop.example.org", 24 * time.Hour

var site = mesh.Service{App: "web", Mode: mesh.TLSTerminate, Cert: mesh.SourceACME, HTTP: mesh.HTTP1, Listen: []string{":443"},
	SNI: []string{"www.example.com", "*"}, OnDemandTLS: "/allow"}

// fakePOP is a mesh with one snapshot, and an app that refuses each name after a second.
type fakePOP struct {
	snapshot  mesh.Snapshot
	questions chan string
}

func (p *fakePOP) Picture() (acme.Picture, bool)          { return acme.Picture{Snapshot: &p.snapshot}, true }
func (p *fakePOP) Snapshot() *mesh.Snapshot               { return &p.snapshot }
func (*fakePOP) Now() time.Time                           { return time.Now() }
func (*fakePOP) Write(context.Context, acme.Change) error { return nil }

func (p *fakePOP) AskApp(_ context.Context, _ *mesh.Service, target string) (int, error) {
	p.questions <- target
	time.Sleep(time.Second)
	return http.StatusNotFound, nil
}

// domainCert returns a certificate of 90 days.
func domainCert(t *testing.T, left time.Duration) *tls.Certificate {
	end := time.Now().Add(left)
	return testkit.NewCert(t, domain, nil, x509.Certificate{DNSNames: []string{domain}, NotBefore: end.Add(-90 * day), NotAfter: end})
}

// openWith returns the certificates of a POP that has a file and an ordered certificate for the domain. Each can be nil.
func openWith(t *testing.T, file, ordered *tls.Certificate) (*Certificates, *fakePOP) {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, pop := t.TempDir(), &fakePOP{snapshot: mesh.Snapshot{Services: []mesh.Service{site}}, questions: make(chan string, 10)}
	own, _, err := identity.LoadNode(filepath.Join(t.TempDir(), "key"))
	check(err)
	if file != nil {
		chain, key := testkit.CertPEM(file)
		check(os.WriteFile(filepath.Join(dir, "shop.crt"), []byte(chain), 0o600))
		check(os.WriteFile(filepath.Join(dir, "shop.key"), []byte(key), 0o600))
	}
	if ordered != nil {
		chain, _ := testkit.CertPEM(ordered)
		der, _ := x509.MarshalPKCS8PrivateKey(ordered.PrivateKey) // it knows the keys of NewCert
		sealed, err := identity.Seal(own.Public(), der)
		check(err)
		hash := sha256.Sum256(ordered.Leaf.RawSubjectPublicKeyInfo)
		copies := map[mesh.CertKey]string{{Key: hex.EncodeToString(hash[:16]), POP: "eu"}: base64.StdEncoding.EncodeToString(sealed)}
		pop.snapshot.Certs = meshtest.Certs([]mesh.Cert{{Names: []string{domain}, Chain: chain}}, copies)
	}
	c, err := Open(dir, filepath.Join(t.TempDir(), "routing.db"), zerolog.Nop())
	check(err)
	c.mesh = &Mesh{DB: &datalayer.Database{}}
	c.mesh.DB.Replace(&datalayer.Layer{})
	c.manager = acme.New(acme.Config{Node: "eu", Apps: pop}, pop, own, c.Store, zerolog.Nop())
	return c, pop
}

func TestFileOfADomainServesUntilItsLastThird(t *testing.T) {
	for name, want := range map[string]struct {
		left               time.Duration
		asks, visitorWaits bool
	}{
		"fresh":      {31 * day, false, false},
		"last third": {29 * day, true, false},
		"expired":    {-day, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				file, began := domainCert(t, want.left), time.Now()
				c, pop := openWith(t, file, nil)
				c.AwaitDomain(t.Context(), &site, domain, netip.MustParseAddr("192.0.2.1"))
				waited := time.Since(began) > 0
				time.Sleep(time.Minute)
				if asked := len(pop.questions) > 0; asked != want.asks || waited != want.visitorWaits {
					t.Errorf("the app was asked: %t; the visitor has waited: %t", asked, waited)
				}
				if list := c.List(); len(list) > 0 {
					t.Errorf("the status and its warnings get %+v", list)
				}
				c, _ = openWith(t, file, domainCert(t, 90*day))
				if isOrdered := c.DomainCertificate(domain) != nil; isOrdered != want.asks {
					t.Errorf("an ordered certificate replaces the file: %t", isOrdered)
				}
			})
		})
	}
}

func TestAPINeitherAsksNorUsesTheCertificateOfADomain(t *testing.T) {
	c, pop := openWith(t, nil, domainCert(t, 90*day))
	if c.DomainCertificate(domain) == nil {
		t.Fatal("the domain has no certificate")
	}
	for _, name := range []string{domain, "other.example.org", ""} {
		if cert, err := c.ForAPI(&tls.ClientHelloInfo{ServerName: name}); cert != nil || err == nil || len(pop.questions) > 0 {
			t.Errorf("for %q, the API has a certificate: %t, the error %v, and asked %d times", name, cert != nil, err, len(pop.questions))
		}
	}
}
