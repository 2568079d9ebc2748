package backends

import (
	"fmt"
	"net"
	"os/exec"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestPostgreSQLByName: psql reaches the database that it names, passed through and ended at the POP, also
// behind another POP. It verifies the certificate of the database, or that of the POP.
func TestPostgreSQLByName(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("postgresql"))
	ca, dir := harness.NewCA(t), ownedDir(t)
	ca.Issue(t, "pass.example", "far.example").Install(t, dir+"/db")
	harness.MustRunTool(t, "sh", "-c", `chown 65534 "$0"/db.* && chmod 600 "$0"/db.key`, dir)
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
