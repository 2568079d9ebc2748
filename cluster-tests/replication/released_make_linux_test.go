package replication

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/crdttest"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

var newRelease = flag.String("release", "", "NAME=COMMIT: TestMakeRelease writes testdata/released/NAME with the program of that commit")

// rowsQuery prints a SELECT for each table whose rows the POPs keep. It finds the
// tables that later versions add. It leaves out what a POP rewrites as soon as it runs: its own
// faults, and the state of its orders.
const rowsQuery = `SELECT 'SELECT ''' || m.name || ''', ' || group_concat(iif(c.type = 'BLOB', 'hex(' || c.name || ')', c.name), ', ')
		|| ' FROM ' || m.name || iif(m.name = 'pop_status', ' WHERE node = ''newer''', '') || ' ORDER BY 2;'
	FROM sqlite_schema m JOIN pragma_table_info(m.name) c
	WHERE m.type = 'table' AND m.name NOT LIKE 'crdt_%' AND m.sql NOT LIKE '%edgeproxy''s telemetry%'
		AND (m.name != 'certs' OR c.name IN ('id', 'names', 'chain'))
	GROUP BY m.name ORDER BY m.name`

// recordsQuery prints what the POPs keep besides the rows: the format, the POP's
// name, the records that no table shows, and those in the quarantine.
const recordsQuery = `SELECT 'user_version', user_version FROM pragma_user_version;
SELECT 'node', node FROM crdt_control;
SELECT 'record', name, hex(pk), hex(rec) FROM crdt_rows JOIN crdt_names ON id = tbl WHERE name = 'backends' AND NOT dead ORDER BY 3;
SELECT 'quarantine', name, hex(pk), hex(rec), peer FROM crdt_quarantine JOIN crdt_names ON id = tbl ORDER BY 3;
`

// TestMakeRelease writes a release: two POPs of that version fill their tables,
// one is stopped, a row is deleted meanwhile, and the other one is killed.
func TestMakeRelease(t *testing.T) {
	name, commit, ok := strings.Cut(*newRelease, "=")
	if !ok {
		t.Skip("-release NAME=COMMIT writes the files of a release")
	}
	needs.Declare(t)
	r := release{filepath.Join(releasesDir, name)}
	if err := os.MkdirAll(r.dir, 0o755); err != nil {
		t.Fatal(err)
	}
	m := planReleased(t, harness.AllowLoopback, clockAt(releaseTime), "EDGEPROXY_APP=shop", "EDGEPROXY_TRUSTED_FORWARDERS=127.0.0.0/8")
	killed, stopped := m.POPs[0], m.POPs[1]
	killed.Program = harness.BuildCommit(t, commit)
	stopped.Program = killed.Program
	harness.Overwrite(t, filepath.Join(r.dir, "cluster.key"), []byte(m.Key+"\n"))
	m.Start(t)
	orderCertificate(t, m, "lasting", 30*365*24*time.Hour)
	orderCertificate(t, m, "expired", time.Minute) // the clocks of these POPs say that it is not due
	fillShop(t, m)
	r.visitShop(t, stopped) // before a rule denies the client
	r.fillAccess(t, killed)
	fillSite(t, killed)
	fillTenants(t, killed)
	fillSleepers(t, killed)
	fillRemoval(t, m)
	fillRelease(t, m)
	r.writeCopies(t, killed)

	harness.StopAll(t, stopped)
	r.pack(t, "stopped", stopped)
	for _, kind := range []string{"requests", "traffic", "visits"} {
		harness.Overwrite(t, filepath.Join(r.dir, kind+".bin"), readFile(t, stopped.DB+"."+kind))
	}
	killed.SQL(t, "DELETE FROM backends WHERE id = 'deleted'")
	harness.WaitForResult(t, "SELECT count(*) FROM crdt_rows WHERE dead AND substr(pk, 3) = CAST('deleted' AS BLOB)", "1", killed)
	killed.Kill(t)
	r.pack(t, "killed", killed)

	query := recordsQuery + killed.SQL(t, rowsQuery)
	harness.Overwrite(t, filepath.Join(r.dir, "rows.sql"), []byte(query))
	for name, p := range map[string]*harness.POP{"killed": killed, "stopped": stopped} {
		harness.Overwrite(t, filepath.Join(r.dir, name+".txt"), []byte(p.SQL(t, query)))
	}
	for line := range strings.Lines(query) {
		if killed.SQL(t, line) == "" {
			t.Errorf("fillRelease writes no row for: %s", line)
		}
	}
}

// orderCertificate restarts the POPs with an authority whose certificates last so long, and adds
// a service with a certificate for app.example.com. The POPs order their other certificates again
// from a new authority, so it finds no address for those names.
func orderCertificate(t *testing.T, m *harness.Mesh, app string, lifetime time.Duration) {
	t.Helper()
	const httpPort = 8880
	harness.StopAll(t, m.POPs...)
	var hosts []netip.Addr
	for _, p := range m.POPs {
		host := netip.MustParseAddrPort(p.Gossip).Addr()
		hosts = append(hosts, host)
		p.SetEnv("EDGEPROXY_HTTP_ADDR", netip.AddrPortFrom(host, httpPort).String())
	}
	ca := &harness.CertAuthority{Lifetime: lifetime, A: func(name string) []netip.Addr {
		if name != app+".example.com." {
			return nil
		}
		return hosts
	}}
	ca.StartFor(t, "127.0.0.1", httpPort, 1, hosts...)
	for _, p := range m.POPs {
		ca.Configure(p)
	}
	m.Start(t)
	m.POPs[0].MustRun(t, "service", "add", app, "--listen", "127.0.86.1:8443", "--mode", "tls-terminate", "--sni", app+".example.com", "--cert", "acme")
	harness.WaitForResult(t, "SELECT count(*) = 2 * (SELECT count(*) FROM service_certs) FROM cert_keys", "1", m.POPs...)
}

// fillAccess adds tokens and client rules, and writes the secrets of the tokens to the release.
func (r release) fillAccess(t *testing.T, p *harness.POP) {
	t.Helper()
	for name, flags := range map[string][]string{"reader": nil, "revoked": {"--role", "admin"}, "agent": {"--role", "agent", "--app", "myapp"}} {
		secret := p.MustRun(t, append([]string{"token", "add", name}, flags...)...)
		harness.Overwrite(t, filepath.Join(r.dir, name+".token"), []byte(secret))
	}
	p.MustRun(t, "token", "revoke", "revoked")
	p.MustRun(t, "client", "deny", "203.0.113.0/24")
	p.MustRun(t, "client", "allow", "203.0.113.7", "--app", "myapp")
}

// fillSite adds a web site with routes, an alert and a purge.
func fillSite(t *testing.T, p *harness.POP) {
	t.Helper()
	p.MustRun(t, "service", "add", "site", "--website", "--cache", "--mode", "tcp", "--listen", "127.0.86.1:8081")
	p.MustRun(t, "route", "set", "site", "/admin", "--allow", "203.0.113.0/24", "--response-header", "X-Robots-Tag: noindex")
	p.MustRun(t, "route", "set", "site", "/old", "--redirect", "/new")
	p.MustRun(t, "route", "set", "site", "/*.log", "--status", "404")
	p.MustRun(t, "route", "set", "site", "/v1", "--to", "site", "--rewrite", "/api/v1")
	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(receiver.Close)
	p.MustRun(t, "alert", "add", "team", receiver.URL, "--app", "site")
	p.MustRun(t, "cache", "purge", "site", "--prefix", "/old")
}

// fillTenants adds a router and an app that takes its replays, and both kinds of marks for the default listener.
func fillTenants(t *testing.T, p *harness.POP) {
	t.Helper()
	for _, command := range []string{
		"service add router --http --mode tcp --listen 127.0.86.1:8082 --replay --stateless",
		"service add tenants --replay-from router",
		"backend add tenant-1 --app tenants --region eu --addr localhost:9",
		"backend add opened-1 --app opened --region eu --addr 127.0.86.1:9",
		"service set opened --default",
		"backend add closed-1 --app closed --region eu --addr 127.0.86.1:9",
		"service set closed --private",
		"service set closed --private=false", // only its mark keeps it closed now
	} {
		harness.MustRunAt(t, p, "%s", command)
	}
}

// fillSleepers registers a backend in each state of sleep, as their agents do, and one whose heartbeats have stopped.
func fillSleepers(t *testing.T, p *harness.POP) {
	t.Helper()
	const registration = `{"id":%q,"app":"model","region":"eu","addr":"127.0.86.%d:9","failing":%q}`
	for i, b := range []struct{ id, failing string }{
		{"asleep", "asleep"}, {"starting", "starting"}, {"start-failed", "asleep: start failed (exit status 1): no such unit"}, {"silent", ""},
	} {
		if a := p.MustRequest(t, "POST", "/api/v1/register", fmt.Sprintf(registration, b.id, i+2, b.failing)); a.Code != http.StatusCreated {
			t.Fatalf("register %s: %d %s", b.id, a.Code, a.Body)
		}
	}
	p.SQL(t, "UPDATE registrations SET silent_ms = heartbeat_ms + 60000 WHERE id = 'silent'") // the POP would write it only after hours
}

// fillShop adds the site of the default listeners. Its app hangs up on /checkout.
func fillShop(t *testing.T, m *harness.Mesh) {
	t.Helper()
	const addr = "127.0.86.1:8090" // nothing listens there when the files are opened
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	app := &httptest.Server{Listener: ln, Config: &http.Server{Handler: new(harness.Shop)}}
	app.Start()
	t.Cleanup(app.Close)
	p := m.POPs[0]
	for _, name := range []string{"shop", "shop-next"} {
		p.MustRun(t, "backend", "add", name+"-1", "--app", name, "--region", "us", "--addr", addr)
	}
	p.MustRun(t, "service", "add", "shop", "--http", "--mode", "tcp", "--hard", "8", "--regional-queues", "--affinity-key", "header:X-Room",
		"--affinity-ttl", "600", "--to", "shop=100,shop-next=0", "--match", "shop-next if method POST", "--wait", "30s")
}

// visitShop sends requests to a POP, and writes to the release what the POP answers about them.
func (r release) visitShop(t *testing.T, p *harness.POP) {
	t.Helper()
	v := harness.NewVisitor(t, p.Listen, false)
	for i := range 30 {
		v.Expect(t, fmt.Sprint("http://shop.example.com/products/", i%3), "", "200")
	}
	v.Expect(t, "http://shop.example.com/checkout/basket", "", "502")
	harness.PostTo(t, p, "/checkout/pay")
	for file, query := range map[string]string{"requests.json": "failed=true", "traffic.json": "by=day&app=shop"} {
		var answer string
		p.WaitFor(t, func() error { // a request is recorded after its response
			answer = p.MustRequest(t, "GET", "/api/v1/requests?pop="+p.Node+"&"+query, "").Body
			if !regexp.MustCompile(`"total": ?(2|32),`).MatchString(answer) {
				return fmt.Errorf("%s: want 2 failed requests of 32: %s", query, answer)
			}
			return nil
		})
		harness.Overwrite(t, filepath.Join(r.dir, file), []byte(answer))
	}
}

// fillRemoval removes a backend, and waits until the POPs keep its tombstone although both have confirmed it.
func fillRemoval(t *testing.T, m *harness.Mesh) {
	t.Helper()
	m.POPs[0].MustRun(t, "backend", "add", "removed", "--app", "myapp", "--region", "eu", "--addr", "127.0.86.1:9")
	m.POPs[0].MustRun(t, "backend", "remove", "removed")
	for _, p := range m.POPs {
		harness.Eventually(t, 3*time.Minute, func() error {
			st, err := harness.GetJSON[api.Status](p, "status")
			if err == nil && st.Records.KeptTombstones == 0 {
				err = fmt.Errorf("%s keeps no tombstone yet", p.Node)
			}
			return err
		})
	}
}

// writeCopies writes a backup and both forms of the export to the release.
func (r release) writeCopies(t *testing.T, p *harness.POP) {
	t.Helper()
	var packed bytes.Buffer
	zipped := gzip.NewWriter(&packed)
	_, err := io.WriteString(zipped, p.MustRun(t, "backup", "-"))
	if err := errors.Join(err, zipped.Close()); err != nil {
		t.Fatal(err)
	}
	harness.Overwrite(t, filepath.Join(r.dir, "backup.db.gz"), packed.Bytes())
	harness.Overwrite(t, filepath.Join(r.dir, "export.yaml"), []byte(p.MustRun(t, "export")))
	harness.Overwrite(t, filepath.Join(r.dir, "export-short.yaml"), []byte(p.MustRun(t, "export", "--short")))
}

// fillRelease puts rows into every table, in every way there is: by SQL, by the
// API, by commands, and by records of a newer POP.
func fillRelease(t *testing.T, m *harness.Mesh) {
	t.Helper()
	first := m.POPs[0]
	addr := netip.MustParseAddrPort("127.0.86.1:9") // nothing listens there, on any machine that opens the files
	first.SQL(t, harness.InsertSQL(harness.BackendRow("static", "sa", addr), harness.BackendRow("deleted", "us", addr))+`
		INSERT INTO backend_options VALUES ('static', 'BR', 1, 'off', 'v2');
		INSERT INTO services VALUES ('myapp', 'off', 50, 10, 20, NULL, 'tcp', NULL, NULL, 600, 'v1', 1500, 900, 1000);
		INSERT INTO backend_pops VALUES ('static', 'newer');
		INSERT INTO dns_records VALUES ('note', 'www', 'TXT', 'released');
		INSERT INTO ephemeral_pops (node) VALUES ('newer');
		INSERT INTO pop_maintenance (pop) VALUES ('newer');
		`+addFaultyService)
	first.MustRun(t, "service", "set", "myapp", "--end-connections", "down")
	first.MustRun(t, "service", "add", "hidden", "--private")                               // a row of the table options
	first.MustRun(t, "backend", "add", "undone", "--region", "eu", "--addr", addr.String()) // TestReleased takes this back
	if a := first.MustRequest(t, "POST", "/api/v1/register", `{"id":"registered","app":"myapp","region":"us","addr":"`+addr.String()+`","failing":"disk full"}`); a.Code != 201 {
		t.Fatalf("register: %d %s", a.Code, a.Body)
	}
	first.AddDevice(t, "laptop", "eu", "--endpoint", addr.String(), "--via", first.Node, "--routes", "192.168.7.0/24")
	m.RotateKey(t, first) // the key in use is in the keyring only, from here on
	sendNewerRecords(t, m)
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	first.SQL(t, "INSERT INTO backends (app) VALUES ('without an id')") // no other POP accepts this row
}

// sendNewerRecords sends the mesh records of a POP of a later version: a status with a
// fault, a backend with a column that is unknown here, and a row with a timestamp
// of the year 2262.
func sendNewerRecords(t *testing.T, m *harness.Mesh) {
	t.Helper()
	newer := crdttest.NewReplica(crdt.Origin{Node: "newer", Epoch: 1})
	now := crdt.At(releaseTime.UnixMilli())
	var all crdt.Delta
	for _, d := range []crdt.Delta{
		newer.Write(recordKey("pop_status", "newer"), now, map[string]crdt.Value{"faults": crdt.TextValue(`[{"app":"myapp","listen":":443","error":"address already in use"}]`)}),
		newer.Write(recordKey("backends", "of-newer"), now, backendColumns("later_column")),
		newer.Write(recordKey("backends", "of-2262"), crdt.At(9_223_372_036_854), backendColumns()),
	} {
		all.Records, all.Ranges = append(all.Records, d.Records...), append(all.Ranges, d.Ranges...)
	}
	if err := newLyingPOP(t, m.Key, "newer").openStream(t, m.POPs[0]).sendRecords(all); err != nil {
		t.Fatal(err)
	}
	harness.WaitForResult(t, "SELECT count(*) FROM crdt_quarantine;\nSELECT count(*) FROM pop_status WHERE node = 'newer'", "1\n1", m.POPs...)
}

// pack writes the files of a POP that has ended to the release, as name.tar.gz.
func (r release) pack(t *testing.T, name string, p *harness.POP) {
	t.Helper()
	var packed bytes.Buffer
	zipped := gzip.NewWriter(&packed)
	files := tar.NewWriter(zipped)
	paths, err := filepath.Glob(p.DB + "*")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range paths {
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		body := readFile(t, path)
		err = files.WriteHeader(&tar.Header{Name: filepath.Base(path), Mode: int64(info.Mode().Perm()), Size: int64(len(body))})
		if err == nil {
			_, err = files.Write(body)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(files.Close(), zipped.Close()); err != nil {
		t.Fatal(err)
	}
	harness.Overwrite(t, filepath.Join(r.dir, name+".tar.gz"), packed.Bytes())
}
