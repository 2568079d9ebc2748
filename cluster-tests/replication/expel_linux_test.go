package replication

import (
	"errors"
	"net/netip"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestExpelReplacesCertificates: the POPs that stay serve a certificate with a new private key, which the
// expelled POP does not get. No handshake fails meanwhile.
func TestExpelReplacesCertificates(t *testing.T) {
	needs.Declare(t, needs.Root)
	const name = "www.example.com"
	m, net := harness.PlanNetMesh(t, 3, "EDGEPROXY_HTTP_ADDR=off")
	staying, thief := m.POPs[:2], m.POPs[2]
	ca := harness.StartCertAuthority(t, net.HostAddr(), 80, 443, netip.MustParseAddr(net.Addr(0)), netip.MustParseAddr(net.Addr(1)))
	for _, p := range m.POPs {
		ca.Configure(p)
	}
	m.Start(t)
	staying[0].SQL(t, harness.InsertSQL(harness.BackendRow("b", "sa", harness.StartBackendOn(t, "b", "sa", net.HostAddr()))))
	staying[0].MustRun(t, "service", "add", "myapp", "--listen", ":443", "--mode", "tls-terminate", "--sni", name, "--cert", "acme")
	serial := func(pop int) (string, error) { return ca.CertSerial(net.Addr(pop)+":443", name) }
	var old string
	for i, p := range m.POPs {
		p.WaitFor(t, func() (err error) { old, err = serial(i); return err })
	}
	harness.WaitForResult(t, "SELECT count(*) >= 3 FROM cert_keys", "1", thief) // one for each POP
	const sealedKeys = "SELECT id FROM cert_keys ORDER BY id"
	stolen := thief.SQL(t, sealedKeys)

	mustExpel(t, staying[0], thief.Node)
	for i, p := range staying {
		p.WaitFor(t, func() error {
			now, err := serial(i)
			if err != nil {
				t.Errorf("%s: %v", p.Node, err)
			}
			if now == old {
				return errors.New("it still serves the old certificate")
			}
			return nil
		})
	}
	if now, err := serial(2); now != old || thief.SQL(t, sealedKeys) != stolen {
		t.Errorf("the expelled POP serves %s, %v; want the old certificate %s, and no new key", now, err, old)
	}
	harness.WaitForResult(t, "SELECT count(*) FROM cert_keys WHERE id LIKE '%"+thief.Node+"%'", "0", staying...)
	harness.WaitForResult(t, "SELECT count(*) > 2 FROM cert_keys", "1", staying...) // two POPs, with the old key and a new one
}
