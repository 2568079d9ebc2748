package edgeproxy_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const (
	suitesFile = ".ci/suites.sh"
	harnessDir = "cluster-tests/internal/harness"
)

var (
	gatedCommand = regexp.MustCompile(`EDGEPROXY_TEST=([a-z,]+) [^"\n]*\bretest ((?:[^"\n]|"\$1=[^"]*")*)`)
	runFlag      = regexp.MustCompile(`-run=([^'/]+)`)
	gateInCode   = regexp.MustCompile(`SkipUnlessEnabled\([\w.]+, "(\w+)"\)|Skip\("EDGEPROXY_TEST=(\w+)|Enabled\("(long|soak)"\)`)
)

// thorough is the kind of a test that does more with long, unless it also gets -short.
const thorough = "long without -short"

// TestEveryTestHasASuite: a test that skips or does less without EDGEPROXY_TEST is run by a suite that sets all its kinds.
func TestEveryTestHasASuite(t *testing.T) {
	runs, all := readSuiteRuns(t), readTestFuncs(t)
	gated := 0
	for _, f := range all {
		kinds := all.gates(f, map[*testFunc]bool{})
		if !f.isTest() || len(kinds) == 0 {
			continue
		}
		gated++
		if !slices.ContainsFunc(runs, func(r suiteRun) bool { return r.covers(f, kinds) }) {
			t.Errorf("no suite runs %s of %s with EDGEPROXY_TEST=%s; add it to one in %s", f.name, f.dir, strings.Join(kinds, ","), suitesFile)
		}
	}
	if gated < 100 {
		t.Errorf("found only %d tests that need EDGEPROXY_TEST; does gateInCode still match how they skip?", gated)
	}
}

// TestLifeCycleIsNeverLeftOut: it runs once for a change of proxy, node or tunnel, also if the time is up.
func TestLifeCycleIsNeverLeftOut(t *testing.T) {
	if _, err := exec.LookPath("awk"); err != nil {
		t.Skip("no awk here")
	}
	const script = `set -euo pipefail; . .ci/suites.sh; file=$1; time_limit=0
		changed_files() { echo "$file"; }; run_heavy() { echo "ran $1"; }; run_slice "$2"`
	for _, c := range []struct {
		file, slice string
		runs        int
	}{
		{"proxy/proxy.go", "0", 1}, {"node/node.go", "8", 1}, {"tunnel/link.go", "1", 1},
		{"tunnel/link.go", "6", 1}, // its own slice
		{"geo/geo.go", "0", 0},
	} {
		out, err := exec.Command("bash", "-c", script, "bash", c.file, c.slice).CombinedOutput()
		if err != nil || strings.Count(string(out), "ran life_cycle\n") != c.runs {
			t.Errorf("%s in slice %s: %v, want %d runs of life_cycle in:\n%s", c.file, c.slice, err, c.runs, out)
		}
	}
}

// suiteRun is a command of a suite that sets EDGEPROXY_TEST.
type suiteRun struct {
	kinds, args []string
	tests       *regexp.Regexp
}

func readSuiteRuns(t *testing.T) (runs []suiteRun) {
	t.Helper()
	script, err := os.ReadFile(suitesFile)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range gatedCommand.FindAllStringSubmatch(string(script), -1) {
		pattern := ""
		if flag := runFlag.FindStringSubmatch(m[2]); flag != nil {
			pattern = strings.ReplaceAll(flag[1], `\$`, "$")
		}
		run := suiteRun{strings.Split(m[1], ","), strings.Fields(m[2]), regexp.MustCompile(pattern)}
		if slices.Contains(run.kinds, "long") && !slices.Contains(run.args, "-short") {
			run.kinds = append(run.kinds, thorough)
		}
		runs = append(runs, run)
	}
	return runs
}

func (r suiteRun) covers(f *testFunc, kinds []string) bool {
	lacksKind := slices.ContainsFunc(kinds, func(kind string) bool { return !slices.Contains(r.kinds, kind) })
	return !lacksKind && slices.Contains(r.args, "./"+f.dir) && r.tests.MatchString(f.name)
}

// testFunc is a function of a test file or of the harness.
type testFunc struct {
	dir, name string
	kinds     []string // it skips, or does less, without them
	uses      []string // keys of testFuncs, if they are functions
}

func (f *testFunc) isTest() bool { return strings.HasPrefix(f.name, "Test") && f.name != "TestMain" }

// testFuncs has functions by directory and name. It has no methods.
type testFuncs map[string]*testFunc

// gates returns the kinds that f needs, or a function that it calls.
func (all testFuncs) gates(f *testFunc, seen map[*testFunc]bool) []string {
	if f == nil || seen[f] {
		return nil
	}
	seen[f] = true
	kinds := slices.Clone(f.kinds)
	for _, key := range f.uses {
		kinds = append(kinds, all.gates(all[key], seen)...)
	}
	slices.Sort(kinds)
	return slices.Compact(kinds)
}

func readTestFuncs(t *testing.T) testFuncs {
	t.Helper()
	all := testFuncs{}
	err := filepath.WalkDir(".", func(path string, _ fs.DirEntry, err error) error {
		isHarness := filepath.Dir(path) == harnessDir && strings.HasSuffix(path, ".go")
		if err != nil || !isHarness && !strings.HasSuffix(path, "_test.go") {
			return err
		}
		return all.addFile(path)
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func (all testFuncs) addFile(path string) error {
	source, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	file, err := parser.ParseFile(token.NewFileSet(), path, source, parser.SkipObjectResolution)
	for _, decl := range file.Decls {
		if d, ok := decl.(*ast.FuncDecl); ok && d.Recv == nil {
			all.add(filepath.Dir(path), d, string(source[d.Pos()-file.FileStart:d.End()-file.FileStart]))
		}
	}
	return err
}

// add merges functions of one name, as those for different systems.
func (all testFuncs) add(dir string, d *ast.FuncDecl, source string) {
	key := dir + "." + d.Name.Name
	if all[key] == nil {
		all[key] = &testFunc{dir: dir, name: d.Name.Name}
	}
	f := all[key]
	for _, m := range gateInCode.FindAllStringSubmatch(source, -1) {
		f.kinds = append(f.kinds, m[1]+m[2]+m[3])
	}
	if d.Name.Name == "IsThorough" {
		f.kinds = append(f.kinds, thorough)
	}
	for n := range ast.Preorder(d) {
		if call, ok := n.(*ast.CallExpr); ok {
			f.uses = append(f.uses, calledKey(dir, call))
		}
	}
}

// calledKey returns the key of a function of the same package or of the harness, or "" for other calls.
func calledKey(dir string, call *ast.CallExpr) string {
	switch fun := call.Fun.(type) {
	case *ast.Ident:
		return dir + "." + fun.Name
	case *ast.SelectorExpr:
		if pkg, ok := fun.X.(*ast.Ident); ok && pkg.Name == "harness" {
			return harnessDir + "." + fun.Sel.Name
		}
	}
	return ""
}
