package storage

import (
	"fmt"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// badRows contains invalid rows, each with the name that messages give it and the invalid field.
var badRows = []struct{ values, name, field string }{
	{"(NULL,'myapp','sa','10.0.0.1',80,1,1,50,100,0)", "NULL id", "id"},
	{"('','myapp','sa','10.0.0.1',80,1,1,50,100,0)", "", "id"},
	{"('port-0','myapp','sa','10.0.0.1',0,1,1,50,100,0)", "port-0", "port"},
	{"('port-70000','myapp','sa','10.0.0.1',70000,1,1,50,100,0)", "port-70000", "port"},
	{"('port-http','myapp','sa','10.0.0.1','http',1,1,50,100,0)", "port-http", "port"},
	{"('weight-1','myapp','sa','10.0.0.1',80,1,-1,50,100,0)", "weight-1", "weight"},
	{"('soft-1','myapp','sa','10.0.0.1',80,1,1,-50,100,0)", "soft-1", "soft_limit"},
	{"('not-an-ip','myapp','sa','not an ip',80,1,1,50,100,0)", "not-an-ip", "wg_ip"},
	{"('null-ip','myapp','sa',NULL,80,1,1,50,100,0)", "null-ip", "wg_ip"},
	{"('null-region','myapp',NULL,'10.0.0.1',80,1,1,50,100,0)", "null-region", "region"},
	{"('region-space','myapp','middle earth','10.0.0.1',80,1,1,50,100,0)", "region-space", "region"},
	{"('long-app',printf('%.*c',1000000,'x'),'sa','10.0.0.1',80,1,1,50,100,0)", "long-app", "app"},
	{"(printf('%.*c',1000000,'y'),'myapp','sa','10.0.0.1',80,1,1,50,100,0)", "yyyyyyyyyyyyyyyy", "id"},
	{"('long-ip','myapp','sa',printf('%.*c',1000000,'1'),80,1,1,50,100,0)", "long-ip", "wg_ip"},
	{"('utf8','myapp'||CAST(x'fffe' AS TEXT),'sa','10.0.0.1',80,1,1,50,100,0)", "utf8", "app"},
	{"('utf8-region','myapp',CAST(x'73ff' AS TEXT),'10.0.0.1',80,1,1,50,100,0)", "utf8-region", "region"},
	{"(CAST(x'62ff' AS TEXT),'myapp','sa','10.0.0.1',80,1,1,50,100,0)", "b", "id"},
	{"('escape','my'||char(27)||'[2Japp','sa','10.0.0.1',80,1,1,50,100,0)", "escape", "app"},
	{"('real','myapp','sa','10.0.0.1',80.5,1,1,50,100,0)", "real", "port"},
}

func insertBadRows() string {
	var values []string
	for _, r := range badRows {
		values = append(values, r.values)
	}
	return "INSERT INTO backends VALUES " + strings.Join(values, ",\n")
}

// TestBadRows: a POP ignores each invalid row and names it in the log, in
// check, in the status and in a metric. Valid rows are served.
func TestBadRows(t *testing.T) {
	needs.Declare(t, needs.Time)
	rows := harness.StartBackends(t, "sa", "eu")
	for name, running := range map[string]bool{"before the start": false, "while it runs": true} {
		t.Run(name, func(t *testing.T) {
			needs.Declare(t)
			p := harness.NewPOP(t, harness.TrustProxyHeaders...)
			p.Seed(t, rows...)
			if running {
				p.Start(t)
				p.SQL(t, insertBadRows())
			} else {
				p.SQL(t, insertBadRows())
				p.Start(t)
			}
			waitForIgnoredRows(t, p, len(badRows))
			st := p.Status(t)
			if st.Backends.Total != 2 || st.Backends.Up != 2 || !st.Ready || len(st.Problems) != len(badRows) {
				t.Errorf("status %+v, want two backends up and %d problems", st, len(badRows))
			}
			code, out, _ := p.Run(t, "check")
			if lines := strings.Count(out, "\n"); code != 2 || lines != len(badRows) {
				t.Errorf("check: exit code %d and %d lines, want 2 and %d", code, lines, len(badRows))
			}
			for _, r := range badRows {
				p.ExpectLog(t, `"level":"warn"`, "invalid row ignored", `"row":"`+nameInLog(r.name), `"field":"`+r.field+`"`)
				if len(harness.LinesWith(out, "backends", r.name, r.field+": ")) == 0 {
					t.Errorf("check does not name %q and %s", r.name, r.field)
				}
			}
			for _, line := range append(p.Log.Lines(), strings.Split(out, "\n")...) {
				if len(line) > 1000 || strings.ContainsRune(line, '\x1b') {
					t.Errorf("a line of %d bytes: %.200q", len(line), line)
				}
			}
			for from, want := range map[string]string{"200.160.2.3": "sa-1", "193.99.144.80": "eu-1"} {
				if got := p.BackendFor(t, from); got != want {
					t.Errorf("%s went to %q", from, got)
				}
			}

			// Rows can be repaired or deleted one by one.
			p.SQL(t, "UPDATE backends SET port=81, wg_ip='127.0.0.9', region='ap', healthy=0 WHERE id IN ('port-0','not-an-ip','null-region')")
			waitForIgnoredRows(t, p, len(badRows)-3)
			p.SQL(t, "DELETE FROM backends WHERE id IS NULL OR id NOT IN ('sa-1','eu-1','port-0','not-an-ip','null-region')")
			waitForIgnoredRows(t, p, 0)
			if code, out, _ := p.Run(t, "check"); code != 0 {
				t.Errorf("check afterwards: %d %q", code, out)
			}
		})
	}
}

func waitForIgnoredRows(t *testing.T, p *harness.POP, want int) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if n := p.Metric(t, "edgeproxy_rows_left_out", `table="backends"`); n != float64(want) {
			return fmt.Errorf("the metric counts %g rows left out, want %d", n, want)
		}
		return nil
	})
}

// nameInLog returns the beginning of a row's name in the log.
func nameInLog(name string) string {
	if name == "NULL id" {
		return "row "
	}
	return name
}

// TestNULLsAreDefaults: NULL means healthy 1, weight 1, soft_limit 100,
// hard_limit unlimited, not deleted.
func TestNULLsAreDefaults(t *testing.T) {
	needs.Declare(t, needs.Time)
	a := harness.StartBackend(t, "a", "sa")
	p := harness.NewPOP(t)
	p.Seed(t)
	p.SQL(t, fmt.Sprintf("INSERT INTO backends (id, region, wg_ip, port, deleted) VALUES ('a', 'sa', '%s', %d, NULL)", a.Addr.Addr(), a.Addr.Port()))
	p.Start(t)
	if b := p.Backends(t)["a"]; !b.Healthy || b.Weight != 1 || b.SoftLimit != 100 || b.HardLimit != 0 || b.State != "up" || b.App != "" {
		t.Errorf("a row of NULLs became %+v", b)
	}
	open, refused := p.HoldConnections(t, 10)
	if len(open) != 10 || refused != 0 {
		t.Errorf("%d of 10 got through", len(open))
	}
}
