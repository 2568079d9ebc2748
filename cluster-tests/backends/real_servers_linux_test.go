package backends

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// nobody is the user that runs the databases, because they refuse to run as root.
var nobody = &syscall.Credential{Uid: 65534, Gid: 65534}

// database is a server that a test runs, with an empty database.
type database struct {
	addr   netip.AddrPort
	log    *harness.LogBuffer
	client func(addr netip.AddrPort, sql string) *exec.Cmd
}

// row is the database as a backend of the app "db".
func (d *database) row(id string) harness.Row {
	return harness.BackendRow(id, "sa", d.addr).WithApp("db")
}

// query runs a statement by a client program that connects to addr, and returns its output.
func (d *database) query(addr netip.AddrPort, sql string) (string, error) {
	out, err := d.client(addr, sql).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%w: %s", err, out)
	}
	return strings.TrimSpace(string(out)), nil
}

// ownedDir returns a new directory of the user nobody.
func ownedDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "database")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	if err := os.Chown(dir, int(nobody.Uid), int(nobody.Gid)); err != nil {
		t.Fatal(err)
	}
	return dir
}

func asNobody(dir, program string, args ...string) *exec.Cmd {
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.SysProcAttr = dir, &syscall.SysProcAttr{Credential: nobody}
	return cmd
}

func startMariaDB(t testing.TB, options ...string) *database {
	t.Helper()
	dir := ownedDir(t)
	if out, err := asNobody(dir, "mariadb-install-db", "--no-defaults", "--datadir="+dir+"/data", "--auth-root-authentication-method=normal", "--skip-test-db").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	d := &database{addr: netip.MustParseAddrPort(harness.FreeAddress(t))}
	d.client = func(addr netip.AddrPort, sql string) *exec.Cmd {
		return exec.Command("mariadb", "--no-defaults", "-h", addr.Addr().String(), "-P", strconv.Itoa(int(addr.Port())), "-u", "visitor", "-N", "-B", "-e", sql)
	}
	harness.Overwrite(t, dir+"/init.sql", []byte("CREATE USER visitor@'%';\nGRANT ALL ON *.* TO visitor@'%';\n"))
	d.log = harness.StartServer(t, asNobody(dir, "mariadbd", append([]string{"--no-defaults", "--datadir=" + dir + "/data", "--socket=" + dir + "/socket",
		"--bind-address=" + d.addr.Addr().String(), "--port=" + strconv.Itoa(int(d.addr.Port())), "--skip-name-resolve=0", "--log-warnings=4", "--init-file=" + dir + "/init.sql"}, options...)...))
	harness.Eventually(t, harness.StartupTimeout, func() error { _, err := d.query(d.addr, "SELECT 1"); return err })
	return d
}

// postgresProgram returns the path of a program of PostgreSQL, which must be installed. Those in PATH are slow scripts.
func postgresProgram(name string) string {
	dirs, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	return filepath.Join(dirs[0], name)
}

func startPostgreSQL(t testing.TB, options ...string) *database {
	t.Helper()
	dir := ownedDir(t)
	if out, err := asNobody(dir, postgresProgram("initdb"), "-D", dir+"/data", "-U", "visitor", "--auth=trust", "--no-sync").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	d := &database{addr: netip.MustParseAddrPort(harness.FreeAddress(t))}
	d.client = func(addr netip.AddrPort, sql string) *exec.Cmd {
		return exec.Command(postgresProgram("psql"), "-X", "-A", "-t", "-c", sql, fmt.Sprintf("host=%s port=%d user=visitor dbname=postgres connect_timeout=10", addr.Addr(), addr.Port()))
	}
	args := []string{"-D", dir + "/data", "-k", dir, "-h", d.addr.Addr().String(), "-p", strconv.Itoa(int(d.addr.Port())), "-F"}
	for _, option := range options {
		args = append(args, "-c", option)
	}
	d.log = harness.StartServer(t, asNobody(dir, postgresProgram("postgres"), args...))
	harness.Eventually(t, harness.StartupTimeout, func() error { _, err := d.query(d.addr, "SELECT 1"); return err })
	return d
}

// TestChecksOfDatabases: 200 health checks leave no trace in a database's log, and do not
// make the database block the POP. The POP must end each check before the kernel completes the handshake.
func TestChecksOfDatabases(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("postgresql", "mariadb-server-core", "mariadb-client-core"), needs.Quiet)
	for name, c := range map[string]struct {
		start     func(testing.TB, ...string) *database
		options   []string
		complaint string // logged about a client that connects and hangs up
	}{
		"MariaDB":    {startMariaDB, []string{"--max-connect-errors=100"}, "aborted connection"},
		"PostgreSQL": {startPostgreSQL, []string{"log_min_messages=info"}, "could not receive data"},
	} {
		t.Run(name, func(t *testing.T) {
			needs.Declare(t)
			d := c.start(t, c.options...)
			var rows []harness.Row
			for i := range 10 {
				rows = append(rows, d.row(fmt.Sprintf("db-%d", i)))
			}
			before := d.log.String()
			p := harness.StartPOP(t, rows, harness.ServeAllApps, "EDGEPROXY_HEALTH_CHECK=tcp interval=200ms")
			harness.Eventually(t, time.Minute, func() error {
				if n := p.Metric(t, "edgeproxy_health_checks_total", `result="ok"`); n < 200 {
					return fmt.Errorf("%v checks", n)
				}
				return nil
			})
			if answer, err := d.query(netip.MustParseAddrPort(p.Listen), "SELECT 41+1"); err != nil || answer != "42" {
				t.Errorf("a client gets %q, %v", answer, err)
			}
			if said := strings.TrimPrefix(d.log.String(), before); said != "" {
				t.Errorf("the database logged of 200 checks: %.500s", said)
			}
			harness.Eventually(t, harness.WaitTimeout, func() error {
				client, err := net.Dial("tcp", d.addr.String())
				if err != nil {
					return err
				}
				time.Sleep(10 * time.Millisecond) // if the server has not accepted it by then, try again
				harness.ResetConn(client.(*net.TCPConn))
				if !strings.Contains(strings.ToLower(d.log.String()), c.complaint) {
					return errors.New("the database does not log a client that hangs up: this test cannot fail")
				}
				return nil
			})
		})
	}
}

// TestFullDatabase: one of two databases has no connection left and refuses clients with a
// message. Nearly all clients get the other database, although they hang up before the full one does.
func TestFullDatabase(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("postgresql"), needs.Quiet) // the POP waits 100 ms for a refusal
	full, other := startPostgreSQL(t, "client_connection_check_interval=100ms", "max_connections=5", "superuser_reserved_connections=0"), startPostgreSQL(t)
	for range 10 { // more than its five connections
		harness.StartServer(t, full.client(full.addr, "SELECT pg_sleep(600)"))
	}
	// A query to find out would take a connection from these clients, which do not try again.
	harness.Eventually(t, harness.WaitTimeout, func() error { return full.log.CheckLine("too many clients") })
	p := harness.StartPOP(t, []harness.Row{full.row("full"), other.row("other")}, harness.ServeAllApps, harness.NoAffinity)
	var served atomic.Int32
	var clients sync.WaitGroup
	for range 100 {
		clients.Go(func() {
			if _, err := other.query(netip.MustParseAddrPort(p.Listen), "SELECT pg_sleep(2)"); err == nil {
				served.Add(1)
			}
		})
		time.Sleep(100 * time.Millisecond)
	}
	clients.Wait()
	t.Logf("%d of 100 clients were served", served.Load())
	if served.Load() < 85 { // a slow database refuses more clients before the POP detects that it is full
		t.Error("want 90, and 85 on a busy machine")
	}
	if _, out, _ := p.Run(t, "explain", "8.8.8.8"); !strings.Contains(out, "hangs up early") {
		t.Errorf("explain does not say why the full database gets few clients: %s", out)
	}
}

const haproxyInFront = `global
	log stdout format raw daemon
defaults
	mode tcp
	log global
	timeout connect 5s
	timeout client 1m
	timeout server 1m
frontend clients
	bind %[1]s
	default_backend pops
backend pops
	option httpchk
	option log-health-checks
	timeout check 1m
	http-check send meth GET uri /ready ver HTTP/1.0
	server pop %[2]s send-proxy check addr %[3]s port %[4]d inter 5s fall 1 rise 2
`

// TestBehindHAProxy: HAProxy checks by HTTP/1.0 whether the POP is ready, and sends it no
// more clients as soon as it drains.
func TestBehindHAProxy(t *testing.T) {
	needs.Declare(t, needs.Debian("haproxy"))
	p := harness.StartPOP(t, []harness.Row{harness.StartBackend(t, "real", "sa").Row()}, "EDGEPROXY_PROXY_PROTOCOL=on", "EDGEPROXY_TRUSTED_PROXIES=127.0.0.1")
	api := netip.MustParseAddrPort(p.API)
	addr, config := harness.FreeAddress(t), t.TempDir()+"/haproxy.cfg"
	harness.Overwrite(t, config, fmt.Appendf(nil, haproxyInFront, addr, p.Listen, api.Addr(), api.Port()))
	log := harness.StartServer(t, exec.Command("haproxy", "-db", "-f", config))
	harness.WaitForListener(t, addr)
	harness.Eventually(t, harness.WaitTimeout, func() error { return log.CheckLine("Layer7 check passed") })
	v := harness.ClientsOf(addr).ConnectToBackend(t, "")
	if v.Backend != "real" || log.CheckLine("is DOWN") == nil {
		t.Errorf("HAProxy leads to %q, and says %s", v.Backend, log)
	}
	p.Signal(t, syscall.SIGTERM)
	harness.Eventually(t, harness.WaitTimeout, func() error { return log.CheckLine("is DOWN") })
	v.CheckAlive(t)
	v.Close()
	if code := p.Wait(t, harness.WaitTimeout); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
}

const nginxBetween = `daemon off;
pid %[1]s/nginx.pid;
error_log stderr;
load_module /usr/lib/nginx/modules/ngx_stream_module.so;
events {}
stream {
	server {
		listen %[2]s proxy_protocol;
		set_real_ip_from 127.0.0.0/8;
		proxy_pass %[3]s;
		proxy_protocol on;
	}
}
`

// TestBehindNginx: nginx sends a PROXY header with the IPv6 address of a client and an IPv4
// address of its own. The POP locates the client by the client's address.
func TestBehindNginx(t *testing.T) {
	needs.Declare(t, needs.Debian("nginx-light", "libnginx-mod-stream"))
	p := harness.StartPOP(t, []harness.Row{harness.StartBackend(t, "in-sa", "sa").Row(), harness.StartBackend(t, "in-eu", "eu").Row()}, "EDGEPROXY_PROXY_PROTOCOL=on", "EDGEPROXY_TRUSTED_PROXIES=127.0.0.1")
	dir, addr := t.TempDir(), harness.FreeAddress(t)
	harness.Overwrite(t, dir+"/conf", fmt.Appendf(nil, nginxBetween, dir, addr, p.Listen))
	harness.StartServer(t, exec.Command("nginx", "-p", dir, "-c", dir+"/conf"))
	harness.WaitForListener(t, addr)
	v, err := harness.ClientsOf(addr).DialBackendWith([]byte("PROXY TCP6 2a01:4f8::1 2001:db8::5 4000 443\r\n"))
	if err != nil || v.Backend != "in-eu" {
		t.Errorf("a client from Germany gets %+v, %v", v, err)
	}
}
