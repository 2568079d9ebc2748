package process

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// These are the statements in the Rust edgeProxy's README, word for word.
const (
	seedTable = `CREATE TABLE backends (
    id TEXT PRIMARY KEY,      -- "sa-node-1"
    app TEXT,                 -- "myapp"
    region TEXT,              -- "sa", "us", "eu"
    wg_ip TEXT,               -- WireGuard IP
    port INTEGER,             -- Backend port
    healthy INTEGER,          -- 0 or 1
    weight INTEGER,           -- Load balancing weight
    soft_limit INTEGER,       -- Comfortable connection count
    hard_limit INTEGER,       -- Maximum connections
    deleted INTEGER DEFAULT 0
);
`
	seedExample = `INSERT INTO backends VALUES
    ('sa-node-1', 'myapp', 'sa', '10.50.1.1', 8080, 1, 2, 50, 100, 0),
    ('us-node-1', 'myapp', 'us', '10.50.2.1', 8080, 1, 2, 50, 100, 0),
    ('eu-node-1', 'myapp', 'eu', '10.50.3.1', 8080, 1, 2, 50, 100, 0);
`
	seedMocks = `INSERT INTO backends (id, app, region, wg_ip, port, healthy, weight, soft_limit, hard_limit)
VALUES
  ('mock-eu-1', 'test', 'eu', '127.0.0.1', 9001, 1, 2, 100, 150),
  ('mock-eu-2', 'test', 'eu', '127.0.0.1', 9002, 1, 2, 100, 150),
  ('mock-us-1', 'test', 'us', '127.0.0.1', 9003, 1, 2, 100, 150);
`
	seedHealthy     = `SELECT id, healthy FROM backends`
	seedHealthyRows = `SELECT * FROM backends WHERE healthy=1`
)

// seedRows are the rows of seedExample as sqlite3 prints them.
var seedRows = []string{
	"eu-node-1|myapp|eu|10.50.3.1|8080|1|2|50|100|0",
	"sa-node-1|myapp|sa|10.50.1.1|8080|1|2|50|100|0",
	"us-node-1|myapp|us|10.50.2.1|8080|1|2|50|100|0",
}

func waitForBackendsUp(t *testing.T, p *harness.POP, want int) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if n := p.Status(t).Backends.Up; n != want {
			return fmt.Errorf("%d backends are up, want %d", n, want)
		}
		return nil
	})
}

// TestSeedREADME follows the Rust edgeProxy's README: a database that exists before edgeproxy first runs, its
// variables and its queries.
func TestSeedREADME(t *testing.T) {
	needs.Declare(t)
	sa := harness.StartBackend(t, "sa-node-1", "sa")
	p := harness.NewPOP(t, harness.NoHealthChecks, "EDGEPROXY_LISTEN_ADDR=0.0.0.0:0", "EDGEPROXY_DB_PATH=routing.db", "EDGEPROXY_REGION=us",
		"EDGEPROXY_DB_RELOAD_SECS=5", "EDGEPROXY_BINDING_TTL_SECS=600", "EDGEPROXY_PROXY_PROTOCOL=on", "EDGEPROXY_TRUSTED_PROXIES=127.0.0.1")
	harness.RunScript(t, p.DB, seedTable+seedExample)
	p.Start(t)

	harness.ExpectLines(t, seedHealthyRows, p.SQL(t, seedHealthyRows), seedRows...)
	harness.ExpectLines(t, seedHealthy, p.SQL(t, seedHealthy), "eu-node-1|1", "sa-node-1|1", "us-node-1|1")
	if st := p.Status(t); st.Region != "us" || !strings.HasPrefix(st.Node, "us-") || st.Backends.Total != 3 || st.Backends.Up != 3 || len(st.Problems) != 0 {
		t.Errorf("status %+v, want three backends up in us", st)
	}
	b := p.Backends(t)["eu-node-1"]
	if b.App != "myapp" || b.Region != "eu" || b.Addr != "10.50.3.1:8080" || !b.Healthy || b.Weight != 2 || b.SoftLimit != 50 || b.HardLimit != 100 || b.State != "up" {
		t.Errorf("eu-node-1 became %+v", b)
	}
	if e := p.Explain(t, "193.99.144.80"); e.Chosen != "eu-node-1" {
		t.Errorf("a German goes to %q", e.Chosen)
	}

	// 10.50.1.1 is not on this machine: change the backend's address while the POP runs.
	p.SQL(t, fmt.Sprintf("UPDATE backends SET wg_ip='%s', port=%d WHERE id='sa-node-1'", sa.Addr.Addr(), sa.Addr.Port()))
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if b := p.Backends(t)["sa-node-1"]; b.Addr != sa.Addr.String() {
			return fmt.Errorf("sa-node-1 is at %s", b.Addr)
		}
		return nil
	})
	if got := p.BackendFor(t, "200.160.2.3"); got != "sa-node-1" {
		t.Errorf("a Brazilian goes to %q", got)
	}

	// The table still has the Rust edgeProxy's columns, so the example can be inserted again.
	p.Stop(t)
	harness.RunScript(t, p.DB, "DELETE FROM backends;\n"+seedExample+seedMocks)
	harness.ExpectLines(t, "the rows put in again", p.SQL(t, "SELECT * FROM backends"), append([]string{
		seedRows[0],
		"mock-eu-1|test|eu|127.0.0.1|9001|1|2|100|150|0", "mock-eu-2|test|eu|127.0.0.1|9002|1|2|100|150|0", "mock-us-1|test|us|127.0.0.1|9003|1|2|100|150|0",
	}, seedRows[1:]...)...)
	p.Start(t)
	if st := p.Status(t); st.Backends.Total != 6 || len(st.Problems) != 0 {
		t.Errorf("status %+v, want six backends", st)
	}
}

// TestSeedMocks: the README's INSERT, which has no column deleted, works on a running POP's new database.
func TestSeedMocks(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t, "EDGEPROXY_REGION=eu", "EDGEPROXY_APP=test", "EDGEPROXY_HEALTH_CHECK=off") // nothing listens at their addresses
	p.Start(t)                                                                                        // creates the table
	p.ExpectLog(t, `"message":"serving"`, `"backends":0`)
	harness.RunScript(t, p.DB, seedMocks)
	waitForBackendsUp(t, p, 3)
	if e := p.Explain(t, "193.99.144.80"); !strings.HasPrefix(e.Chosen, "mock-eu-") {
		t.Errorf("a German goes to %q", e.Chosen)
	}
	us := harness.StartBackend(t, "mock-us-1", "us")
	p.SQL(t, fmt.Sprintf("UPDATE backends SET wg_ip='%s', port=%d WHERE id='mock-us-1'; UPDATE backends SET healthy=0 WHERE region='eu'", us.Addr.Addr(), us.Addr.Port()))
	harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckBackend("", "mock-us-1") })
}

// TestSeedWithCountry: the table of a later Rust edgeProxy has a column that edgeproxy does not read. Its values are kept.
func TestSeedWithCountry(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t, harness.NoHealthChecks)
	harness.RunScript(t, p.DB, strings.Replace(seedTable, "    wg_ip TEXT,", "    country TEXT,\n    wg_ip TEXT,", 1)+
		`INSERT INTO backends VALUES ('sa-node-1', 'myapp', 'sa', 'BR', '10.50.1.1', 8080, 1, 2, 50, 100, 0);`)
	p.Start(t)
	if a := p.MustRequest(t, "PATCH", "/api/v1/backends/sa-node-1", `{"weight":7}`); a.Code != 200 {
		t.Errorf("PATCH: %+v", a)
	}
	p.SQL(t, "INSERT INTO backends VALUES ('sa-node-2', 'myapp', 'sa', 'AR', '10.50.1.2', 8080, 1, 2, 50, 100, 0)")
	waitForBackendsUp(t, p, 2)
	harness.ExpectLines(t, "the rows", p.SQL(t, "SELECT id, country, wg_ip, weight FROM backends"), "sa-node-1|BR|10.50.1.1|7", "sa-node-2|AR|10.50.1.2|2")
	if b := p.Backends(t)["sa-node-1"]; b.Addr != "10.50.1.1:8080" || b.Weight != 7 {
		t.Errorf("sa-node-1 became %+v", b)
	}
}

// TestRepositorysSQL: the scripts in sql/ create a database, and can run on one that is in use.
func TestRepositorysSQL(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t, harness.NoHealthChecks)
	harness.RunScript(t, p.DB, harness.RepoFile(t, "sql/create_routing_db.sql"))
	p.Start(t)
	harness.RunScript(t, p.DB, harness.RepoFile(t, "sql/create_routing_db.sql"))
	harness.RunScript(t, p.DB, harness.RepoFile(t, "sql/example_data.sql"))
	waitForBackendsUp(t, p, 3)
	harness.ExpectLines(t, "the example", p.SQL(t, seedHealthyRows), seedRows...)
	if _, err := os.Stat(p.DB + ".pop"); err != nil {
		t.Error(err)
	}
	if code, out, errs := p.Run(t, "check"); code != 0 || !strings.HasPrefix(out, "ok: ") {
		t.Errorf("check: %d %q %q", code, out, errs)
	}
}
