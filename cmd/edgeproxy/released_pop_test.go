package main

import (
	"context"
	"database/sql"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api/runtoken"
	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/node"
	"github.com/rs/zerolog"
)

// runningPOP is one that the lists of routes, metrics, JSON keys and tables are
// compared with.
type runningPOP struct {
	db, api string
}

// startPOP runs a POP on free ports of loopback until the test ends.
func startPOP(t *testing.T) runningPOP {
	t.Helper()
	db := filepath.Join(t.TempDir(), "routing.db")
	cfg, _, err := config.Load(nil, []string{
		"EDGEPROXY_DB_PATH=" + db, "EDGEPROXY_HEALTH_CHECK=off", "EDGEPROXY_DRAIN_SECS=0", "EDGEPROXY_DNS_ADDR=127.0.0.1:0", "EDGEPROXY_CERT_DIR=" + t.TempDir(),
		"EDGEPROXY_LISTEN_ADDR=127.0.0.1:0", "EDGEPROXY_API_ADDR=127.0.0.1:0",
		"EDGEPROXY_GOSSIP_ADDR=127.0.0.1:0", "EDGEPROXY_SYNC_ADDR=127.0.0.1:0",
	}, nil)
	if err != nil {
		t.Fatal(err)
	}
	n := node.New(cfg, node.Options{Version: "test"}, zerolog.Nop())
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("run: %v", err)
		}
	})
	select {
	case <-n.Ready():
	case err := <-ended:
		ended <- nil
		t.Fatalf("start: %v", err)
	}
	return runningPOP{db: db, api: "http://" + n.Addrs().API}
}

// ask returns the answer to a request.
func (p runningPOP) ask(t *testing.T, method, path, body string) (resp *http.Response, answer string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, p.api+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer "+runtoken.Read(runtoken.Path(p.db)).Token)
	if resp, err = http.DefaultClient.Do(req); err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	all, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp, string(all)
}

// routes are those that package api registers. The POP must have each: it names
// the methods of a path in its refusal of another, but for the two paths that
// need no token.
func (p runningPOP) routes(t *testing.T) surface {
	s := surface{file: "routes.txt", lines: apiRoutes(t)}
	for _, route := range s.lines {
		method, pattern, _ := strings.Cut(route, " ")
		refusal, _ := p.ask(t, http.MethodTrace, unnamed(pattern), "")
		if slices.Contains(strings.Split(refusal.Header.Get("Allow"), ", "), method) {
			continue
		}
		if resp, body := p.ask(t, method, pattern, ""); refusal.StatusCode != http.StatusNotFound || resp.StatusCode == http.StatusNotFound {
			t.Errorf("package api has %s, but a running POP answers %s %s", route, resp.Status, body)
		}
	}
	return s
}

// unnamed puts something into a pattern's wildcards.
func unnamed(pattern string) string {
	return regexp.MustCompile(`{\w+}`).ReplaceAllString(pattern, "x")
}

// apiRoutes are the patterns given to Handle and HandleFunc, and those in the table of endpoints.
func apiRoutes(t *testing.T) (routes []string) {
	inspect(t, "../../node/internal/admin", func(n ast.Node) {
		if name, args := calls(n); (name == "HandleFunc" || name == "Handle") && strings.Contains(args[0], " /") {
			routes = append(routes, args[0])
		}
		if row, ok := n.(*ast.CompositeLit); ok && len(row.Elts) == 3 {
			if pattern, ok := row.Elts[0].(*ast.BasicLit); ok && strings.Contains(pattern.Value, " /") {
				routes = append(routes, strings.Trim(pattern.Value, `"`))
			}
		}
	})
	return routes
}

// metrics are those that package metrics describes, each with its labels, whether
// this POP has reason to report them or not. Those without labels it must report.
func (p runningPOP) metrics(t *testing.T) surface {
	s := surface{file: "metrics.txt", lines: describedMetrics(t)}
	reported := p.reportedMetrics(t)
	for line := range reported {
		if !slices.Contains(s.lines, line) {
			t.Errorf("a running POP has the metric %s, which this test does not find in package metrics", line)
		}
	}
	for _, line := range s.lines {
		labelled := slices.ContainsFunc(s.lines, func(other string) bool { return strings.HasPrefix(other, line+" ") })
		if !strings.Contains(line, " ") && !labelled && !reported[line] && line != "edgeproxy_wg_problems" { // there is no overlay
			t.Errorf("package metrics describes the metric %s, but a running POP does not report it", line)
		}
	}
	return s
}

// describedMetrics finds the calls of desc and descBackend.
func describedMetrics(t *testing.T) (lines []string) {
	inspect(t, "../../node/internal/status/metrics", func(n ast.Node) {
		if name, args := calls(n); name == "desc" || name == "descBackend" {
			lines = append(lines, "edgeproxy_"+args[0])
			labels := args[2:]
			if name == "descBackend" {
				labels = args[3:] // behind the type
			}
			for _, label := range labels {
				lines = append(lines, "edgeproxy_"+args[0]+" "+label)
			}
		}
	})
	return lines
}

// reportedMetrics are those in the answer to GET /metrics, each with its labels.
func (p runningPOP) reportedMetrics(t *testing.T) map[string]bool {
	_, body := p.ask(t, http.MethodGet, "/metrics", "")
	lines := map[string]bool{}
	name := ""
	for line := range strings.Lines(body) {
		if about, ok := strings.CutPrefix(line, "# TYPE edgeproxy_"); ok { // above the samples, whose names may have a suffix
			name = "edgeproxy_" + strings.Fields(about)[0]
			lines[name] = true
		}
		if strings.HasPrefix(line, "edgeproxy_") {
			for _, label := range regexp.MustCompile(`(\w+)="`).FindAllStringSubmatch(line, -1) {
				lines[name+" "+label[1]] = true
			}
		}
	}
	for line := range lines {
		if strings.HasSuffix(line, " le") { // of a histogram's buckets
			delete(lines, line)
		}
	}
	return lines
}

// tables are those of the database of a running POP, with the types of their columns.
func (p runningPOP) tables(t *testing.T) surface {
	s := surface{file: "tables.txt"}
	db, err := sql.Open(sqlite.Driver, p.db)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	rows, err := db.QueryContext(t.Context(), `SELECT rtrim(m.name || '.' || c.name || ' ' || c.type)
		FROM sqlite_schema m, pragma_table_info(m.name) c WHERE m.type IN ('table', 'view') AND m.name NOT LIKE 'sqlite_%'`)
	if err != nil {
		t.Fatal(err)
	}
	defer rows.Close()
	for rows.Next() {
		var line string
		if err := rows.Scan(&line); err != nil {
			t.Fatal(err)
		}
		s.lines = append(s.lines, line)
	}
	if err := rows.Err(); err != nil {
		t.Fatal(err)
	}
	return s
}

// inspect calls do with every node of the source of a package, without its tests.
func inspect(t *testing.T, dir string, do func(ast.Node)) {
	t.Helper()
	files, err := filepath.Glob(dir + "/*.go")
	if err != nil || len(files) == 0 {
		t.Fatalf("no source in %s: %v", dir, err)
	}
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(n ast.Node) bool { do(n); return true })
	}
}

// calls returns the name of a function that is called with a text, and its
// arguments, those that are no text empty.
func calls(n ast.Node) (name string, args []string) {
	c, ok := n.(*ast.CallExpr)
	if !ok || len(c.Args) == 0 || text(c.Args[0]) == "" {
		return "", nil
	}
	for _, arg := range c.Args {
		args = append(args, text(arg))
	}
	switch f := c.Fun.(type) {
	case *ast.Ident:
		return f.Name, args
	case *ast.SelectorExpr:
		return f.Sel.Name, args
	}
	return "", nil
}

// text is the value of a string literal, empty for anything else.
func text(e ast.Expr) string {
	if l, ok := e.(*ast.BasicLit); ok && l.Kind == token.STRING {
		s, _ := strconv.Unquote(l.Value)
		return s
	}
	return ""
}
