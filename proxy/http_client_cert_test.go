package proxy

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
)

// clientCA returns the setting for an authority, after a blank.
func clientCA(ca *tls.Certificate) string {
	return " client_ca=" + base64.StdEncoding.EncodeToString(ca.Leaf.Raw)
}

// deviceSite is a relay with the site web, whose app responds with [USER], and the open site blog.
type deviceSite struct {
	webRelay
	port *Port
}

func startDeviceSite(t *testing.T, routes ...string) deviceSite {
	app := webBackend(t, "a", func(w http.ResponseWriter, r *http.Request) { fmt.Fprintf(w, "[%s]", r.Header.Get("X-User")) })
	s := setup{Forwarders: loopback, HeaderTimeout: patience, quiet: true, targets: []target{app}, port: NewPort()}
	relay := start(t, implementations[1].make, s)
	r := deviceSite{webRelay{relay, relay.relayUnderTest.(counting).Server}, s.port}
	r.server.RequestLog().Configure(t.TempDir()+"/requests", time.Hour)
	r.setRoutes(t, routes...)
	return r
}

func (r deviceSite) setRoutes(t *testing.T, routes ...string) {
	r.server.Set(r.port, site("blog"), withRoutes(t, site("web"), append(routes, `/ request_header="X-User: {user}"`)...))
}

// device returns a client that shows its certificate, whichever authorities the POP names. cert may be nil.
func (r deviceSite) device(t *testing.T, proto string, cert *tls.Certificate) browser {
	b := r.browser(t, proto)
	b.transport.TLSClientConfig.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return cmp.Or(cert, &tls.Certificate{}), nil
	}
	return b
}

// expectLoggedCause checks the cause that "edgeproxy requests" has for an error page.
func (r deviceSite) expectLoggedCause(t *testing.T, a answer, want string) {
	t.Helper()
	_, id, _ := strings.Cut(strings.TrimSpace(a.text), "Request ID: ")
	var found requestlog.Result
	eventually(t, "the request is recorded", func() bool {
		q, err := requestlog.ParseQuery(url.Values{"id": {id}}, time.Now())
		if err == nil {
			found, err = r.server.RequestLog().Search(t.Context(), "eu", q)
		}
		return err == nil && len(found.Requests) > 0
	})
	if got := found.Requests[0].Cause; !strings.Contains(got, want) {
		t.Errorf("the cause is %q, want %q", got, want)
	}
}

func TestClientCertificateNamesTheUser(t *testing.T) {
	ca, second := testkit.NewAuthority(t, "Devices", nil), testkit.NewAuthority(t, "Staff", nil)
	hosts, mails := []string{"a.example", "b.example"}, []string{"ann@example.com"}
	eachProto(t, func(t *testing.T, proto string) {
		r := startDeviceSite(t, "/api"+clientCA(ca)+clientCA(second), "/api/admin user=root:HASH")
		for want, cert := range map[string]*tls.Certificate{
			"[pump-7]":          testkit.NewCert(t, "pump-7", ca, x509.Certificate{DNSNames: hosts}),
			"[meter-12]":        testkit.NewCert(t, "meter-12", testkit.NewAuthority(t, "Factory", ca), x509.Certificate{}),
			"[Zoë {client}]":    testkit.NewCert(t, "Zoë {client}", second, x509.Certificate{ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}),
			"[a.example]":       testkit.NewCert(t, "", ca, x509.Certificate{DNSNames: hosts, EmailAddresses: mails}),
			"[ann@example.com]": testkit.NewCert(t, "", ca, x509.Certificate{EmailAddresses: mails}),
			"[]":                testkit.NewCert(t, "", ca, x509.Certificate{}),
		} {
			b := r.device(t, proto, cert)
			b.get(t, "/api", "X-User", "root").expect(t, 200, want)
			b.get(t, "/api/admin").expect(t, 401, "")
			b.get(t, "/api/admin", "Authorization", basic("root:secret")).expect(t, 200, "[root]")
		}
		r.device(t, proto, nil).get(t, "/api/admin", "Authorization", basic("root:secret")).expect(t, 403, "")
	})
}

func TestOwnCertificateAsAuthorityAdmitsOnlyItself(t *testing.T) {
	ca, leaf := testkit.NewAuthority(t, "Devices", nil), x509.Certificate{BasicConstraintsValid: true}
	pinned := testkit.NewCert(t, "pump-7", ca, leaf)
	eachProto(t, func(t *testing.T, proto string) {
		r := startDeviceSite(t, "/api"+clientCA(pinned))
		r.device(t, proto, pinned).get(t, "/api").expect(t, 200, "[pump-7]")
		for _, issuer := range []*tls.Certificate{ca, pinned} {
			r.device(t, proto, testkit.NewCert(t, "pump-8", issuer, leaf)).get(t, "/api").expect(t, 403, "")
		}
	})
}

func TestRefusedClientCertificateHasItsCause(t *testing.T) {
	var plain x509.Certificate
	ca, staff := testkit.NewAuthority(t, "Devices", nil), testkit.NewAuthority(t, "Staff", nil)
	withoutChain := testkit.NewCert(t, "a", testkit.NewAuthority(t, "Factory", ca), plain)
	withoutChain.Certificate = withoutChain.Certificate[:1]
	eachProto(t, func(t *testing.T, proto string) {
		r := startDeviceSite(t, "/api"+clientCA(ca), "/api/health client_ca=off", "/staff"+clientCA(staff))
		for cause, cert := range map[string]*tls.Certificate{
			"has sent no certificate":         nil,
			`from "a": the route lacks`:       testkit.NewCert(t, "a", nil, plain),
			`from "Staff": the route lacks`:   testkit.NewCert(t, "a", staff, plain),
			`from "Devices": the route lacks`: testkit.NewCert(t, "a", testkit.NewAuthority(t, "Devices", nil), plain),
			`from "pump-7": the route lacks`:  testkit.NewCert(t, "a", testkit.NewCert(t, "pump-7", ca, plain), plain),
			"did not send an intermediate":    withoutChain,
			"is after 2001-":                  testkit.NewCert(t, "a", ca, x509.Certificate{NotAfter: time.Unix(1e9, 0)}),
			"is before":                       testkit.NewCert(t, "a", ca, x509.Certificate{NotBefore: time.Now().Add(time.Hour)}),
			"lacks clientAuth":                testkit.NewCert(t, "a", ca, x509.Certificate{ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}),
			"control character":               testkit.NewCert(t, "a\nb", ca, plain),
			"blank at an end":                 testkit.NewCert(t, "root ", ca, plain),
		} {
			b := r.device(t, proto, cert)
			b.get(t, "/api/health").expect(t, 200, "[]")
			r.expectLoggedCause(t, b.get(t, "/api").expect(t, 403, "needs a valid client certificate.\n"), cause)
		}
	})
}

func TestCertificateOfAForwarderAdmitsNoVisitor(t *testing.T) {
	ca := testkit.NewAuthority(t, "Devices", nil)
	eachProto(t, func(t *testing.T, proto string) {
		r := startDeviceSite(t, "/api"+clientCA(ca))
		b := r.device(t, proto, testkit.NewCert(t, "cdn", ca, x509.Certificate{}))
		b.get(t, "/api").expect(t, 200, "[cdn]")
		for _, visitor := range []string{"192.0.2.1", "unknown", "192.0.2.1, unix:", ""} {
			r.expectLoggedCause(t, b.get(t, "/api", "X-Forwarded-For", visitor).expect(t, 403, ""), "trusted forwarder")
		}
	})
}

func TestClientThatWasNotAskedMustConnectAgain(t *testing.T) {
	ca := testkit.NewAuthority(t, "Devices", nil)
	cert := testkit.NewCert(t, "pump-7", ca, x509.Certificate{})
	eachProto(t, func(t *testing.T, proto string) {
		r := startDeviceSite(t, "/api client_ca=off")
		early, ofBlog := r.device(t, proto, cert), r.device(t, proto, cert)
		early.transport.TLSClientConfig.ClientSessionCache = tls.NewLRUClientSessionCache(1)
		early.get(t, "/api").expect(t, 200, "[]")
		r.setRoutes(t, "/api"+clientCA(ca))
		eventually(t, "a new handshake has the certificate", func() bool {
			a := early.get(t, "/api")
			if a.text == "[]" {
				t.Fatal("the earlier connection passes without a certificate")
			}
			return a.text == "[pump-7]"
		})

		ofBlog.transport.TLSClientConfig.ServerName = "blog.example"
		ofBlog.get(t, "/").expect(t, 200, "[]")
		ofBlog.get(t, "/api").expect(t, 421, "")
	})
}

func TestHandshakeNamesTheAuthorities(t *testing.T) {
	ca := testkit.NewAuthority(t, "Devices", nil)
	b := startDeviceSite(t, "/api"+clientCA(ca)).browser(t, "HTTP/2.0")
	b.transport.TLSClientConfig.Certificates = []tls.Certificate{*testkit.NewAuthority(t, "Other", nil), *testkit.NewCert(t, "pump-7", ca, x509.Certificate{})}
	b.get(t, "/api").expect(t, 200, "[pump-7]")
}

func TestHandshakeNamesTheIssuerOfAListedCertificate(t *testing.T) {
	issuer := testkit.NewAuthority(t, "Devices", nil)
	cert, unlisted := testkit.NewCert(t, "pump-7", issuer, x509.Certificate{}), testkit.NewCert(t, "pump-8", issuer, x509.Certificate{})
	r := startDeviceSite(t, "/api"+clientCA(cert))
	r.device(t, "HTTP/2.0", unlisted).get(t, "/api").expect(t, 403, "")
	b := r.browser(t, "HTTP/2.0")
	b.transport.TLSClientConfig.Certificates = []tls.Certificate{*testkit.NewAuthority(t, "Other", nil), *cert}
	b.get(t, "/api").expect(t, 200, "[pump-7]")
}

func TestPreflightWithAWrongCertificateOrHandshakeIsRefused(t *testing.T) {
	r := startDeviceSite(t, "/api"+anyOrigin+clientCA(testkit.NewAuthority(t, "Devices", nil)))
	r.device(t, "HTTP/2.0", testkit.NewAuthority(t, "Other", nil)).preflight(t, "/api").expect(t, 403, "")
	ofBlog := r.device(t, "HTTP/2.0", nil)
	ofBlog.transport.TLSClientConfig.ServerName = "blog.example"
	ofBlog.preflight(t, "/api").expect(t, 421, "")
}

func TestReplacedAuthorityAppliesToConnectionsAndTickets(t *testing.T) {
	old, next := testkit.NewAuthority(t, "Old", nil), testkit.NewAuthority(t, "Next", nil)
	cert := testkit.NewCert(t, "pump-7", old, x509.Certificate{})
	eachProto(t, func(t *testing.T, proto string) {
		for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
			r, tickets := startDeviceSite(t, "/a"+clientCA(old), "/b"+clientCA(next)), tls.NewLRUClientSessionCache(1)
			connect := func(resumes bool, status int) browser {
				b := r.device(t, proto, cert)
				b.transport.TLSClientConfig.ClientSessionCache, b.transport.TLSClientConfig.MaxVersion = tickets, version
				res, err := b.open(t, http.MethodGet, "/a", nil)
				if readAnswer(res, err).expect(t, status, ""); res.TLS.DidResume != resumes {
					t.Errorf("%s: resumed is %v, want %v", tls.VersionName(version), res.TLS.DidResume, resumes)
				}
				return b
			}
			kept := connect(false, 200)
			connect(true, 200).get(t, "/b").expect(t, 403, "")
			r.setRoutes(t, "/a"+clientCA(next), "/b"+clientCA(old)) // the handshake stays the same, and so do the tickets
			kept.get(t, "/a").expect(t, 403, "")
			connect(true, 403)
			r.setRoutes(t, "/a"+clientCA(next))
			connect(false, 403)
		}
	})
}
