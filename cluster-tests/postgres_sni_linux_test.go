package clustertests

import (
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// TestPostgreSQLByName: psql reaches the database that it names, passed through and ended at the POP, also
// behind another POP. It verifies the certificate of the database, or that of the POP.
func TestPostgreSQLByName(t *testing.T) {
	harness.SkipUnlessEnabled(t, "servers")
	ca, dir := harness.NewCA(t), ownedDir(t)
	ca.Issue(t, "pass.example", "far.example").Install(t, dir+"/db")
	if out, err := exec.Command("sh", "-c", `chown 65534 "$0"/db.* && chmod 600 "$0"/db.key`, dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	secure := startPostgreSQL(t, "cluster_name=secure", "ssl=on", "ssl_cert_file="+dir+"/db.crt", "ssl_key_file="+dir+"/db.key")
	plain := startPostgreSQL(t, "cluster_name=plain")
	harness.Overwrite(t, dir+"/ca.crt", ca.PEM)
	certs := t.TempDir()
	ca.Issue(t, "end.example").Install(t, certs+"/end")
	harness.EachRelay(t, func(t *testing.T, relay string) {
		m := harness.PlanMesh(t, 2, relay, "EDGEPROXY_CERT_DIR="+certs)
		m.POPs[0].Start(t)
		p, addr := m.POPs[0], harness.FreeAddress(t)
		p.MustRun(t, "service", "add", "pass", "--listen", addr) // before the other POP can take the address
		m.POPs[1].Start(t)
		for _, s := range []struct {
			app, mode string
			db        *database
			pop       *harness.POP
		}{{"pass", "tls-passthrough", secure, p}, {"far", "tls-passthrough", secure, m.POPs[1]}, {"nossl", "tls-passthrough", plain, p}, {"end", "tls-terminate", plain, p}} {
			p.MustRun(t, "service", "set", s.app, "--listen", addr, "--mode", s.mode, "--sni", s.app+".example", "--early-data", "--force")
			p.MustRun(t, "backend", "add", s.app, "--app", s.app, "--region", "sa", "--addr", s.db.addr.String(), "--pop", s.pop.Node)
		}
		host, port, _ := net.SplitHostPort(addr)
		for _, c := range []struct{ app, sslmode, want string }{
			{"pass", "verify-full", "secure|t"}, {"far", "verify-full", "secure|t"}, {"end", "verify-full", "plain|f"},
			{"nossl", "require", "SSL"}, {"other", "require", "unrecognized name"}, {"pass", "disable", "connect with sslmode=require"},
		} {
			harness.Eventually(t, harness.WaitTimeout, func() error {
				out, _ := exec.Command("psql", "-XAt", "-c", "SELECT current_setting('cluster_name'), ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()",
					fmt.Sprintf("host=%s.example hostaddr=%s port=%s user=visitor dbname=postgres sslmode=%s sslrootcert=%s", c.app, host, port, c.sslmode, dir+"/ca.crt")).CombinedOutput()
				if !strings.Contains(string(out), c.want) {
					return fmt.Errorf("%+v: %s", c, out)
				}
				return nil
			})
		}
		p.ExpectLog(t, "PostgreSQL client refused", "set ssl = on")
	})
}

// TestPostgreSQLRequests: the POP declines GSSAPI and accepts TLS, however the requests are split. A
// request for TLS with the name of a website does not eject its backend.
func TestPostgreSQLRequests(t *testing.T) {
	t.Parallel()
	harness.EachRelay(t, func(t *testing.T, relay string) {
		ca, addr := harness.NewCA(t), harness.FreeAddress(t)
		p := harness.StartPOP(t, []harness.Row{harness.BackendRow("www", "sa", ca.StartTLSBackend(t, "www", nil, "www.example")).WithApp("www")}, relay, harness.NoHealthChecks)
		p.MustRun(t, "service", "add", "www", "--listen", addr, "--mode", "tls-passthrough", "--sni", "www.example")
		askFirst := func(c net.Conn) net.Conn {
			_ = c.SetDeadline(time.Now().Add(harness.WaitTimeout))
			for _, step := range [][2]string{{"\x00\x00\x00\x08\x04\xd2\x16\x30", "N"}, {"\x00\x00\x00\x08\x04\xd2\x16\x2f", "S"}} {
				_, _ = io.WriteString(bytewiseConn{c}, step[0])
				answer := make([]byte, 1)
				if _, err := c.Read(answer); string(answer) != step[1] {
					t.Fatalf("got %q, %v, want %s", answer, err, step[1])
				}
			}
			return c
		}
		for range 10 {
			if _, err := harness.ReadGreeting(addr, ca.ClientConfig("www.example"), askFirst); err == nil || os.IsTimeout(err) {
				t.Fatalf("a PostgreSQL client at a website: %v, want it closed", err)
			}
		}
		if state := p.Backends(t)["www"].State; state != "up" {
			t.Errorf("the website's backend is %s", state)
		}
	})
}
