package sites

import (
	"bufio"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/dnsprovider"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/miekg/dns"
)

const addOrderedService = "service add web --listen :443 --mode tls-terminate --cert acme --sni "

// primaryConfig has the update policy of the HTTPS guide.
const primaryConfig = `options {
	directory "%s"; pid-file none; session-keyfile none;
	listen-on { any; }; listen-on-v6 { none; };
	recursion no; notify no; dnssec-validation no;
};
controls { };
key edge { algorithm hmac-sha256; secret "%s"; };
key reader { algorithm hmac-sha256; secret "%[2]s"; };
zone "example.com" { type primary; file "zone"; update-policy { grant edge zonesub TXT; }; };
`

// startPrimary runs BIND for example.com in the first namespace, and returns its address. The zone has no address
// of a POP, and one proof of another program.
func startPrimary(t *testing.T, network *harness.Network, secret string) string {
	dir, addr := t.TempDir(), network.Addr(0)+":53"
	harness.Overwrite(t, dir+"/zone", []byte("$TTL 60\n@ SOA ns hostmaster 1 60 60 600 60\n@ NS ns\nns A 127.0.0.1\n_acme-challenge TXT foreign\n"))
	harness.Overwrite(t, dir+"/conf", fmt.Appendf(nil, primaryConfig, dir, secret))
	harness.StartServer(t, exec.Command("ip", "netns", "exec", network.Namespaces[0], "named", "-g", "-n", "1", "-c", dir+"/conf"))
	waitForOnlyForeignProof(t, addr)
	return addr
}

func waitForOnlyForeignProof(t *testing.T, primary string) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		m, _, err := (&dns.Client{Net: "tcp"}).Exchange(new(dns.Msg).SetQuestion("_acme-challenge.example.com.", dns.TypeTXT), primary)
		if err != nil || len(m.Answer) != 1 || !strings.Contains(m.Answer[0].String(), "foreign") {
			return fmt.Errorf("BIND answers %v, %v", m, err)
		}
		return nil
	})
}

// giveProvider sets the DNS provider of a POP. The token's file is as an editor on Windows saves it.
func giveProvider(t *testing.T, p *harness.POP, provider, token string) (tokenFile string) {
	tokenFile = t.TempDir() + "/dns.token"
	harness.Overwrite(t, tokenFile, []byte("\ufeff"+token+" \r\n"))
	p.SetEnv("EDGEPROXY_ACME_DNS_PROVIDER", provider)
	p.SetEnv("EDGEPROXY_ACME_DNS_TOKEN", "@"+tokenFile)
	p.SetEnv("EDGEPROXY_ACME_DNS_ZONES", "example.com")
	return tokenFile
}

// TestWildcardThroughBIND: two POPs have the TSIG key, and a third lacks it. One orders the certificate and stops.
// The other renews it, and has to prove the names again, because it has its own account.
func TestWildcardThroughBIND(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("iproute2", "bind9"))
	m, network := harness.PlanNetMesh(t, 3)
	secret, ca := harness.NewKey(), &harness.CertAuthority{}
	primary := startPrimary(t, network, secret)
	checkRefusalsOfBIND(t, primary, secret)
	ca.Start(t, network.HostAddr(), 80, 443, primary)
	for _, p := range m.POPs {
		ca.Configure(p)
	}
	for _, p := range m.POPs[:2] {
		giveProvider(t, p, "rfc2136://"+network.Addr(0), "hmac-sha256:edge:"+secret)
	}
	m.Start(t)

	harness.MustRunAt(t, m.POPs[0], addOrderedService+"example.com,*.example.com")
	first := waitForNewWildcard(t, ca, m.POPs, "")
	expectNoToken(t, secret, m.POPs...)
	m.POPs[0].Stop(t)
	harness.ExpectWords(t, m.POPs[1].MustRequest(t, "POST", "/api/v1/certificates/renew", "{}").Body, "*.example.com")
	waitForNewWildcard(t, ca, m.POPs[1:], first)
	waitForOnlyForeignProof(t, primary)
}

// waitForNewWildcard waits until all POPs serve one certificate that is not the old one, and returns its serial number.
func waitForNewWildcard(t *testing.T, ca *harness.CertAuthority, pops []*harness.POP, old string) string {
	t.Helper()
	var serials []string
	harness.Eventually(t, 2*harness.WaitTimeout, func() error {
		serials = nil
		for _, p := range pops {
			for _, name := range []string{"example.com", "pr7.example.com"} {
				host, _, _ := strings.Cut(p.APIAddr(), ":")
				serial, err := ca.CertSerial(host+":443", name)
				if err != nil || serial == old {
					return fmt.Errorf("%s has no new certificate for %s: %v", p.Node, name, err)
				}
				serials = append(serials, serial)
			}
		}
		if len(slices.Compact(serials)) > 1 {
			return errors.New("the POPs serve different certificates")
		}
		return nil
	})
	return serials[0]
}

// checkRefusalsOfBIND checks that each mistake in the settings gets its cause and remedy.
func checkRefusalsOfBIND(t *testing.T, primary, secret string) {
	for _, test := range []struct{ server, key, zone, want string }{
		{primary, "edge:" + harness.NewKey(), "example.com", "refuses acme_dns_token (" + primary + " answers BADSIG"},
		{primary, "other:" + secret, "example.com", "refuses acme_dns_token (" + primary + " answers BADKEY"},
		{primary, "other:" + secret, "example.com", "allow the key to update"}, // for Knot
		{primary, "reader:" + secret, "example.com", "secret of the TSIG key"}, // for PowerDNS
		{primary, "reader:" + secret, "example.com", "allow the key to update"},
		{primary, "edge:" + secret, "example.org", "has no zone example.org"},
		{primary + "00", "edge:" + secret, "example.com", "is unreachable"},
	} {
		p, err := dnsprovider.New(dnsprovider.Config{Provider: "rfc2136://" + test.server, Token: "hmac-sha256:" + test.key, Zones: []string{test.zone}})
		if err == nil {
			err = p.Client.Add(t.Context(), dnsprovider.Record{Zone: test.zone, Name: "_acme-challenge." + test.zone, Text: "refused"})
		}
		harness.ExpectWords(t, fmt.Sprint(err), test.want)
	}
}

// TestDNSTokenStaysOnItsMachine: a mock of Cloudflare fails in three ways, and echoes the token. Another POP
// tells the causes apart. The operator replaces the token after the first.
func TestDNSTokenStaysOnItsMachine(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("iproute2"))
	const token = "cfat_0f1e2d3c4b5a69788796"
	m, network := harness.PlanNetMesh(t, 2, "EDGEPROXY_LOG_LEVEL=trace")
	holder, other := m.POPs[0], m.POPs[1]
	ca := harness.StartCertAuthority(t, network.HostAddr(), 80, 443)
	ca.Configure(holder)
	ca.Configure(other)
	var isDown atomic.Bool
	mockCloudflare(t, holder, network.HostAddr(), func(w http.ResponseWriter, r *http.Request) {
		login := r.Header.Get("Authorization")
		switch {
		case isDown.Load():
			http.Error(w, login, http.StatusBadGateway)
		case login == "Bearer "+token:
			fmt.Fprintf(w, `{"result":[],"messages":[%q]}`, login)
		default:
			http.Error(w, fmt.Sprintf(`{"errors":[{"code":9109,"message":%q}]}`, login), http.StatusForbidden)
		}
	})
	tokenFile := giveProvider(t, holder, "cloudflare", token+"-revoked")
	m.Start(t)
	harness.MustRunAt(t, holder, addOrderedService+"*.example.com")
	expectFailure := func(words ...string) {
		t.Helper()
		harness.Eventually(t, 2*harness.WaitTimeout, func() error { // the other POP takes an order over if the holder is 5 s late
			for _, command := range []string{"cert renew", "cert list", "status"} {
				_, stdout, stderr := other.Run(t, strings.Fields(command)...)
				if text := strings.Join(strings.Fields(stdout+stderr), " "); !harness.ContainsAll(text, words) {
					return fmt.Errorf("%s lacks %q: %s", command, words, text)
				}
			}
			return nil
		})
		expectNoToken(t, token, holder, other)
	}
	expectFailure("refuses acme_dns_token", "DNS:Edit")
	harness.Overwrite(t, tokenFile, []byte(token))
	holder.Upgrade(t)
	expectFailure("has no zone example.com", "correct acme_dns_zones")
	isDown.Store(true)
	expectFailure("is unreachable", "can reach api.cloudflare.com")
}

// mockCloudflare serves the API at host, as the HTTPS proxy of a POP. Its namespace has no route to the real one.
func mockCloudflare(t *testing.T, p *harness.POP, host string, api http.HandlerFunc) {
	ca, dir := harness.NewCA(t), t.TempDir()
	ln, err := net.Listen("tcp", host+":0")
	if err != nil {
		t.Fatal(err)
	}
	server := &httptest.Server{Listener: connectListener{ln}, Config: &http.Server{Handler: api}}
	server.TLS = &tls.Config{Certificates: []tls.Certificate{ca.Issue(t, "api.cloudflare.com").Certificate}}
	server.StartTLS()
	t.Cleanup(server.Close)
	harness.Overwrite(t, dir+"/ca.pem", ca.PEM)
	p.SetEnv("SSL_CERT_FILE", dir+"/ca.pem")
	p.SetEnv("HTTPS_PROXY", "http://"+ln.Addr().String())
	p.SetEnv("NO_PROXY", host)
}

// connectListener answers the CONNECT request with which each connection begins.
type connectListener struct{ net.Listener }

func (l connectListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err == nil {
		_, _ = http.ReadRequest(bufio.NewReader(c)) // if it fails, so does the handshake
		fmt.Fprint(c, "HTTP/1.1 200 OK\r\n\r\n")
	}
	return c, err
}

// expectNoToken searches the logs, files, commands and API responses of POPs.
func expectNoToken(t *testing.T, token string, pops ...*harness.POP) {
	t.Helper()
	for _, p := range pops {
		texts := map[string]string{"the log": p.Log.String(), "the rows": p.SQL(t, "SELECT * FROM certs")}
		files, _ := filepath.Glob(p.DB + "*")
		for _, file := range files {
			body, _ := os.ReadFile(file) // a temporary file may be gone
			texts[file] = string(body)
		}
		for _, command := range []string{"check", "status", "cert list", "pop list --json", "history", "export"} {
			_, stdout, stderr := p.Run(t, strings.Fields(command)...)
			if stdout == "" {
				t.Errorf("%s: %s prints nothing to search: %s", p.Node, command, stderr)
			}
			texts[command] = stdout + stderr
		}
		for _, path := range []string{"/metrics", "/api/v1/status"} {
			texts[path] = p.MustRequest(t, "GET", path, "").Body
		}
		for where, text := range texts {
			if strings.Contains(text, token) {
				t.Errorf("%s: the token is in %s", p.Node, where)
			}
		}
	}
}
