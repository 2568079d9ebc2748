package operator

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestQuery: the API answers a query exactly, by GET and by POST, and so does
// the command line. A token is required if one is set.
func TestQuery(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, harness.StartBackends(t, "sa", "us"), "EDGEPROXY_API_TOKEN=correct-horse-battery-staple")
	const sql = "SELECT id, 9007199254740993 AS n, NULL AS none, x'00ff' AS b FROM backends ORDER BY id LIMIT 1"
	if a, err := p.QueryByAPI(sql); err != nil || a.Code != 401 {
		t.Errorf("without the token: %+v, %v", a, err)
	}
	p.Token = "correct-horse-battery-staple"
	const want = `{"columns":["id","n","none","b"],"rows":[["sa-1",9007199254740993,null,{"blob":"AP8="}]],"truncated":false,"took_ms":`
	if a, err := p.QueryByAPI(sql); err != nil || a.Code != 200 || !strings.HasPrefix(a.Body, want) {
		t.Errorf("GET: %+v, %v, want %s", a, err, want)
	}
	long := sql + " -- " + strings.Repeat("x", 60<<10)
	if a := p.MustRequest(t, "POST", "/api/v1/query", long); a.Code != 200 || !strings.HasPrefix(a.Body, want) {
		t.Errorf("POST: %+v, want %s", a, want)
	}
	if code, out, errs := p.Run(t, "query", sql); code != 0 || !strings.Contains(out, "sa-1  9007199254740993     -  x'00ff'") {
		t.Errorf("query: %d %q %q", code, out, errs)
	}
	code, out, errs := p.Run(t, "query", "--json", long)
	var a api.QueryAnswer
	if err := json.Unmarshal([]byte(out), &a); code != 0 || err != nil || len(a.Columns) != 4 {
		t.Errorf("query --json: %d %q %q, %v", code, out, errs, err)
	}
	if code, _, errs := p.Run(t, "query", "DELETE FROM backends"); code != 2 || !strings.Contains(errs, "refused: DELETE") {
		t.Errorf("query of a DELETE: %d %q", code, errs)
	}
	// Queries end after five seconds, which may be too short on a busy machine,
	// because they run at a low priority.
	harness.Eventually(t, harness.WaitTimeout, func() error {
		code, out, errs = p.Run(t, "query", "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n) SELECT i FROM n")
		if code != 0 || strings.Count(out, "\n") != 10_001 || !strings.Contains(errs, "more rows") {
			return fmt.Errorf("10,000 rows of more: %d, %d lines, %q", code, strings.Count(out, "\n"), errs)
		}
		return nil
	})
}

// TestQueryAttacks: no SQL that a client with the token sends changes anything
// or runs for long, and the POP goes on routing and accepting writes.
func TestQueryAttacks(t *testing.T) {
	needs.Declare(t, needs.CPU)
	p := harness.StartPOP(t, harness.StartBackends(t, "sa"), harness.NoAffinity)
	before := p.SQL(t, "SELECT * FROM backends;\nSELECT name, sql FROM sqlite_schema")
	const endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n) "
	slowCalls := "SELECT 1" + strings.Repeat(", instr(zeroblob(260000), zeroblob(130000)||x'01')", 30)
	type attack struct{ sql, codes string } // codes: status codes, any of which is right
	attacks := []attack{
		{"ATTACH '" + p.DB + "2' AS x", "403"},
		{"SELECT 1; DROP TABLE backends", "403"},
		{"PRAGMA journal_mode=DELETE", "403"},
		{"VACUUM INTO '" + p.DB + "2'", "403"},
		{"WITH x AS (SELECT 1) DELETE FROM backends", "403"},
		{"SELECT load_extension('x')", "403"},
		{"SELECT zeroblob(1000000000)", "400"},
		{slowCalls, "422"}, // SQLite cannot interrupt a function call
	}
	if needs.Long() { // more of each kind
		attacks = append(attacks, []attack{
			{"PRAGMA writable_schema=ON", "403"},
			{"PRAGMA wal_checkpoint(TRUNCATE)", "403"},
			{"UPDATE backends SET weight=9", "403"},
			{"BEGIN EXCLUSIVE", "403"},
			{"SELECT 1\x00", "403"},
			{"SELECT 1 -- \n; -- \n SELECT 2", "403"},
			{"SELECT nonsense FROM", "400"},
			{"", "400"},
			{endless + "SELECT zeroblob(200000) AS z FROM n ORDER BY z", "422 413"},
			{endless + "SELECT group_concat(i) FROM n", "400 422"},
			{endless + "SELECT count(*) FROM n a, n b", "422 413"},
			{endless + "SELECT count(*) FROM (SELECT DISTINCT randomblob(200000) FROM n)", "422 413"},
			{endless + "SELECT max(length(hex(i))) OVER (ORDER BY i) FROM n", "422 413"},
		}...)
	}
	var all sync.WaitGroup
	done := make(chan struct{})
	var wrote, served int
	all.Go(func() {
		s := harness.OpenSQL(t, p.DB)
		for ; ; wrote++ {
			select {
			case <-done:
				return
			default:
				s.Exec(t, fmt.Sprintf("INSERT INTO backend_options(id, country) VALUES('x%d','BR')", wrote))
			}
			<-time.After(20 * time.Millisecond)
		}
	})
	all.Go(func() {
		for ; ; served++ {
			select {
			case <-done:
				return
			default:
				if v, err := p.DialBackend("200.160.2.3"); err != nil || v.Backend != "sa-1" {
					t.Errorf("visit %d: %+v, %v", served, v, err)
				} else {
					v.Close()
				}
			}
			<-time.After(20 * time.Millisecond)
		}
	})
	limit := make(chan struct{}, 2) // the POP runs two queries at a time
	var queries sync.WaitGroup
	for _, attack := range attacks {
		limit <- struct{}{}
		queries.Go(func() {
			defer func() { <-limit }()
			began := time.Now()
			a, err := p.QueryByAPI(attack.sql)
			name := attack.sql[:min(60, len(attack.sql))]
			var e api.Error
			if err != nil || json.Unmarshal([]byte(a.Body), &e) != nil || e.Error == "" || !strings.Contains(attack.codes, fmt.Sprint(a.Code)) {
				t.Errorf("%q: %d %.200s %v, want %s", name, a.Code, a.Body, err, attack.codes)
			}
			if took := time.Since(began); took > 20*time.Second { // then the process has ended by its own timer, and not by that of the POP
				t.Errorf("%q took %s", name, took)
			}
		})
	}
	queries.Wait()
	if a := p.MustRequest(t, "POST", "/api/v1/query", "SELECT '"+strings.Repeat("x", 10<<20)); a.Code != 413 {
		t.Errorf("10 MiB of SQL: %+v, want 413", a)
	}
	if a := p.MustRequest(t, "GET", "/api/v1/query?sql=SELECT+1", "", "Sec-Fetch-Site: cross-site"); a.Code != 403 {
		t.Errorf("for a page of another site: %+v, want 403", a)
	}
	checkQueryLimit(t, p)
	close(done)
	all.Wait()
	if wrote == 0 || served == 0 {
		t.Errorf("meanwhile %d rows were written and %d clients served", wrote, served)
	}
	if after := p.SQL(t, "SELECT * FROM backends;\nSELECT name, sql FROM sqlite_schema"); after != before {
		t.Errorf("it was\n%sand is\n%s", before, after)
	}
	if mode := strings.TrimSpace(p.SQL(t, "PRAGMA journal_mode")); mode != "wal" {
		t.Errorf("journal mode %q", mode)
	}
	if a, err := p.QueryByAPI("SELECT count(*) FROM backend_options"); err != nil || a.Code != 200 || !strings.Contains(a.Body, fmt.Sprintf("[[%d]]", wrote)) {
		t.Errorf("after all that: %+v, %v, want %d rows", a, err, wrote)
	}
	if err := p.CheckReady(); err != nil {
		t.Error(err)
	}
}

// startEndlessQueries keeps n queries running until hangUp is called.
func startEndlessQueries(t *testing.T, p *harness.POP, n int) (hangUp func()) {
	const endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n) SELECT count(*) FROM n"
	ctx, cancel := context.WithCancel(t.Context())
	var asking sync.WaitGroup
	for range n {
		asking.Go(func() {
			for ctx.Err() == nil { // a query ends after 5 s, perhaps before the test has seen it
				r, err := http.NewRequestWithContext(ctx, "GET", "http://"+harness.ReachableAddr(p.APIAddr())+"/api/v1/query?sql="+url.QueryEscape(endless), nil)
				if err != nil {
					t.Error(err)
					return
				}
				p.Authorize(r)
				if a, err := harness.HTTPClient.Do(r); err == nil {
					a.Body.Close()
				}
			}
		})
	}
	return func() { cancel(); asking.Wait() }
}

// checkQueryLimit checks that only two endless queries run at a time, each until its client disconnects.
func checkQueryLimit(t *testing.T, p *harness.POP) {
	t.Helper()
	hangUp := startEndlessQueries(t, p, 2)
	becomes := func(code int, text string) {
		harness.Eventually(t, harness.WaitTimeout, func() error {
			a, err := p.QueryByAPI("SELECT 'all is well'")
			if err != nil || a.Code != code || !strings.Contains(a.Body, text) {
				return fmt.Errorf("%+v, %v, want %d with %q", a, err, code, text)
			}
			return nil
		})
	}
	becomes(503, "concurrent queries")
	hangUp()
	becomes(200, "all is well")
}
