package proxy

import (
	"crypto/tls"
	"io"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/access"
)

// challengedCerts has an open challenge for each name of proof.
type challengedCerts struct {
	onlyCert
	proof tls.Certificate
}

func (c challengedCerts) ChallengeCertificate(name string) *tls.Certificate {
	if c.proof.Leaf.VerifyHostname(name) != nil {
		return nil
	}
	return &c.proof
}

func TestDeniedClientGetsOnlyTheHandshakeOfAChallenge(t *testing.T) {
	certs := challengedCerts{onlyCert{certFor(t, "secret.example")}, certFor(t, "web.example", "tcp.example", "files.example", "pass.example")}
	services := []mesh.Service{
		{App: "web", Mode: mesh.TLSTerminate, Cert: mesh.SourceACME, SNI: []string{"web.example", "idle.web.example"}, HTTP: mesh.HTTP1},
		{App: "tcp", Mode: mesh.TLSTerminate, Cert: mesh.SourceACME, SNI: []string{"tcp.example", "idle.tcp.example"}},
		{App: "files", Mode: mesh.TLSTerminate, SNI: []string{"files.example"}},
		passthrough("pass", "pass.example"),
	}
	check := []string{challengeProtocol}
	for _, impl := range implementations {
		t.Run(impl.name, func(t *testing.T) {
			apps := []target{webBackend(t, "a", saying("page")), webBackend(t, "b", saying("page")).of("tcp")}
			r := startSitesWith(t, impl, setup{Certificates: certs, targets: apps}, services...)
			r.server.SetAccess(access.New([]mesh.ClientRule{{ID: "all"}}, pastDeadline))
			for i, c := range []struct {
				name   string
				offers []string
				want   end
			}{
				{"web.example", check, endHandshake},
				{"TCP.example", check, endHandshake},
				{"idle.web.example", check, endDenied},
				{"idle.tcp.example", check, endDenied},
				{"files.example", check, endDenied},
				{"pass.example", check, endDenied},
				{"web.example", []string{challengeProtocol, "http/1.1"}, endDenied},
				{"tcp.example", nil, endDenied},
			} {
				conn := tls.Client(dial(t, r.addr), &tls.Config{ServerName: c.name, NextProtos: c.offers, InsecureSkipVerify: true})
				_, _ = io.WriteString(conn, "GET / HTTP/1.0\r\nHost: web.example\r\n\r\n") // the POP may have closed
				if page, _ := io.ReadAll(conn); len(page) > 0 {
					t.Errorf("%v: got %q", c, page)
				}
				shown := conn.ConnectionState().PeerCertificates
				if hasHandshake := len(shown) > 0; hasHandshake != (c.want == endHandshake) {
					t.Errorf("%v: got %d certificates", c, len(shown))
				} else if hasHandshake && !shown[0].Equal(certs.proof.Leaf) {
					t.Errorf("%v: got the certificate of %v", c, shown[0].DNSNames)
				}
				conn.Close()
				r.expectEnd(t, i+1, c.want)
			}
		})
	}
}
