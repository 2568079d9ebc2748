package sites

import (
	"encoding/json"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestCertCommands follows an operator who has one name too few in DNS, adds it, and later loses a private key.
func TestCertCommands(t *testing.T) {
	needs.Declare(t, needs.Time)
	const good, late = "good.localhost", "late.localhost"
	httpAddr, addr := netip.MustParseAddrPort(harness.FreeAddress(t)), harness.FreeAddress(t)
	ca := harness.StartCertAuthority(t, "127.0.0.1", int(httpAddr.Port()), 1)
	var inDNS atomic.Bool
	ca.A = func(name string) []netip.Addr {
		if name == late+"." && !inDNS.Load() {
			return nil
		}
		return []netip.Addr{httpAddr.Addr()}
	}
	p := harness.StartPOP(t, harness.StartBackends(t, "sa"), "EDGEPROXY_HTTP_ADDR="+httpAddr.String(), "EDGEPROXY_ACME_DIRECTORY="+ca.Directory, "EDGEPROXY_ACME_CA="+ca.CAFile)
	run := func(wantCode int, args string, want ...string) {
		t.Helper()
		code, stdout, stderr := p.Run(t, strings.Fields(args)...)
		if text := stdout + stderr; code != wantCode || !harness.ContainsAll(text, want) {
			t.Fatalf("%s: exit %d, want %d and %q:\n%s", args, code, wantCode, want, text)
		}
	}
	serial := func(name string) string {
		t.Helper()
		serial, err := ca.CertSerial(addr, name)
		if err != nil {
			t.Fatal(err)
		}
		return serial
	}

	run(1, "cert renew", "no service has --cert acme")
	run(0, "service add myapp --listen "+addr+" --mode tls-terminate --cert acme --sni "+good+","+late)
	run(1, "cert renew", good+": certificate from Pebble", "the certificate order for myapp has failed", late, "try again at")
	waitForCertificate(t, ca, addr, good)
	first := serial(good)
	run(0, "cert list", good, "Pebble", "point the name's DNS record")
	if w := p.Status(t).Warnings; !slices.ContainsFunc(w, func(w api.Warning) bool {
		return strings.Contains(w.Text, late) && strings.Contains(w.Text, "next try at") && w.Command == "edgeproxy cert renew myapp"
	}) {
		t.Errorf("warnings: %v", w)
	}
	run(1, "cert renew "+late, "the certificate authority checks", late+" by http-01")
	if serial(good) != first {
		t.Error("a try for the other name has cost a certificate")
	}
	run(1, "cert renew www.example.com", "not found", "cert list")

	inDNS.Store(true)
	run(0, "cert renew myapp", good+","+late+": certificate from Pebble")
	waitForCertificate(t, ca, addr, late)
	second := serial(late)
	run(2, "cert revoke myapp", "--yes")
	run(0, "cert revoke myapp --previous --compromised --yes", good+": revoked")
	if serial(good) != second {
		t.Error("--previous has replaced the certificate in use")
	}
	run(0, "cert revoke "+late+" --yes", "revoked")
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if serial(late) == second {
			return errors.New("the revoked certificate is served")
		}
		return nil
	})

	var list []api.CertificateState
	if err := json.Unmarshal([]byte(p.MustRun(t, "cert", "list", "--json")), &list); err != nil {
		t.Fatal(err)
	}
	if len(list) != 1 || list[0].Revoked || list[0].Problem != "" || len(list[0].Missing) > 0 || !list[0].NextOrder.Before(list[0].NotAfter) {
		t.Errorf("cert list: %+v", list)
	}
	if n := ca.Orders.Load(); n != 3 {
		t.Errorf("%d certificates, want 3", n)
	}
	if n := p.Metric(t, "edgeproxy_certificate_problems"); n != 0 {
		t.Errorf("%v problems", n)
	}
}
