package edgeproxy_test

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

func TestImportsFollowTheRules(t *testing.T) {
	for _, p := range packages(t) {
		for _, path := range p.Imports {
			if rule := checkImport(p.name(), path); rule != "" {
				t.Errorf("%s imports %s: %s", p.name(), path, rule)
			}
		}
	}
}

func TestTestsOfInternalImportNoOtherFolder(t *testing.T) {
	for _, p := range packages(t) {
		for _, path := range slices.Concat(p.TestImports, p.XTestImports) {
			if ours, ok := strings.CutPrefix(path, module); ok && topFolder(p.name()) == "internal" && topFolder(ours) != "internal" {
				t.Errorf("a test of %s imports %s", p.name(), ours)
			}
		}
	}
}

func TestEveryPackageHasItsRow(t *testing.T) {
	for _, p := range packages(t) {
		if len(p.GoFiles) > 0 && rowOf(folders, p.name()) < 0 {
			t.Errorf("%s belongs into one of these folders: %v", p.name(), folders)
		}
		if layer(p.name()) == layerJobs && rowOf(jobs, p.name()) < 0 {
			t.Errorf("%s needs a row in the list jobs", p.name())
		}
	}
}

func TestRulesRejectWrongImports(t *testing.T) {
	for _, c := range [][2]string{
		{"mesh", module + "api"},
		{"geo", module + "mesh"},
		{"internal/loops", module + "proxy"},
		{"internal/testkit", module + "mesh"},
		{"proxy", module + "gossip/poplist"},
		{"proxy", module + "crdt"},
		{"gossip", module + "proxy/route"},
		{"node", module + "cmd/edgeproxy/internal/lab"},
		{"mesh/internal/new", module + "internal/sys"},
		{"proxy/route", module + "proxy/dialer"},
		{"proxy/dialer", module + "proxy/internal/cache"},
		{"gossip", module + "gossip/peers"},
		{"health/checker", module + "health/monitor"},
		{"node/internal/new", module + "node"},
		{"node/internal/certs/acme", module + "node/internal/tables"},
		{"node/internal/tables/new", module + "health/monitor"},
		{"node/internal/status/warnings", module + "node/internal/admin"},
		{"api", module + "crdt/sqlite"},
		{"gossip", module + "crdt/sqlite"},
		{"proxy", module + "config"},
		{"node/internal/links/mux", module + "gossip"},
		{"node/internal/dns/nameserver", module + "proxy"},
		{"gossip/internal/transport", module + "crdt"},
		{"gossip/internal/meshclock", module + "gossip/internal/transport"},
		{"node/internal/replication/clusterkeys", module + "node/internal/replication"},
		{"node/internal/replication/clusterkeys", module + "crdt/sqlite"},
		{"geo", "os"},
		{"node/internal/registry/expiry", "github.com/rs/zerolog"},
		{"proxy/route/internal/marks", module + "proxy/route/outlier"},
		{"proxy/route/internal/marks", module + "mesh"},
		{"proxy/internal/admission", module + "proxy/route"},
		{"proxy/internal/admission", module + "proxy/internal/cache"},
		{"proxy/internal/admission", module + "proxy/dialer"},
		{"proxy/internal/upstream", module + "proxy/route"},
		{"proxy/internal/upstream", module + "proxy/internal/search"},
		{"proxy/internal/upstream", module + "mesh/httproute"},
		{"node/internal/new", "github.com/hashicorp/serf/serf"},
	} {
		if checkImport(c[0], c[1]) == "" {
			t.Errorf("%s may import %s", c[0], c[1])
		}
	}
}

func TestPureCodeReadsNoClock(t *testing.T) {
	files := slices.Clone(pureFiles)
	for _, p := range packages(t) {
		for _, name := range p.GoFiles {
			if isPure(p.name()) {
				files = append(files, filepath.Join(p.name(), name))
			}
		}
	}
	for _, file := range files {
		ast.Inspect(parse(t, file, 0), func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.ImportSpec:
				path := strings.Trim(n.Path.Value, `"`)
				ours, isOurs := strings.CutPrefix(path, module)
				readsMembers := filepath.Dir(file) == "gossip/poplist" && ours == "gossip/membership"
				if isImpure(path) || isOurs && layer(ours) != layerPure && !readsMembers {
					t.Errorf("%s imports %s: the file is pure; take what it needs as an argument", file, n.Path.Value)
				}
			case *ast.SelectorExpr:
				if x, ok := n.X.(*ast.Ident); ok && slices.Contains(clocks[x.Name], n.Sel.Name) {
					t.Errorf("%s uses %s.%s: the file is pure; take the time as an argument", file, x.Name, n.Sel.Name)
				}
			}
			return true
		})
	}
}

func TestEveryPackageHasOnePackageComment(t *testing.T) {
	for _, p := range packages(t) {
		with := slices.DeleteFunc(slices.Clone(p.GoFiles), func(name string) bool {
			return parse(t, filepath.Join(p.Dir, name), parser.PackageClauseOnly|parser.ParseComments).Doc == nil
		})
		if len(p.GoFiles) > 0 && len(with) != 1 {
			t.Errorf("%s: package comment in %v, want it in exactly one file", p.name(), with)
		} else if len(with) == 1 && p.Name != "main" && !strings.HasPrefix(p.Doc, "Package "+p.Name+" ") {
			t.Errorf("%s: the package comment begins with %.30q", p.name(), p.Doc)
		}
	}
}

func TestArchitecturePageNamesFilesThatExist(t *testing.T) {
	page, err := os.ReadFile("docs/internals/architecture.md")
	if err != nil {
		t.Fatal(err)
	}
	inCodeOrDiagram := regexp.MustCompile("`([\\w/]+\\.go|\\w+/[\\w/]+)`|  (\\w+/[\\w/]+(?:\\.go)?)  ")
	for _, m := range inCodeOrDiagram.FindAllStringSubmatch(string(page), -1) {
		if _, err := os.Stat(m[1] + m[2]); err != nil {
			t.Errorf("docs/internals/architecture.md is out of date: %v", err)
		}
	}
}

// goPackage is a package as "go list" describes it.
type goPackage struct {
	ImportPath, Dir, Name, Doc string
	GoFiles, Imports           []string // without its tests
	TestImports, XTestImports  []string
}

func (p goPackage) name() string { return strings.TrimPrefix(p.ImportPath, module) }

func parse(t *testing.T, file string, mode parser.Mode) *ast.File {
	t.Helper()
	f, err := parser.ParseFile(token.NewFileSet(), file, nil, mode)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

var goList = sync.OnceValues(exec.Command("go", "list", "-json=ImportPath,Dir,Name,Doc,GoFiles,Imports,TestImports,XTestImports", "./...").Output)

func packages(t *testing.T) (all []goPackage) {
	t.Helper()
	out, err := goList()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		var p goPackage
		if err := d.Decode(&p); err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
	return all
}

// Code that names one kind of guard forgets the next. It should ask for a httproute.Role. The test does not count code
// about login servers or authorities as such, like their warnings, which uses the types of package httproute.
func TestFewFilesNameAGuard(t *testing.T) {
	names := regexp.MustCompile(`(Value\(|\[|Setting(:| [=!]=) )"(allow|user|forward_auth|client_ca)"|\.Users\(\)`)
	reasons := map[string]string{
		"proxy/internal/admission/admission.go":            "checks passwords",
		"proxy/internal/web/login.go":                      "lets a preflight pass without a password",
		"crdt/internal/lists/closed.go":                    "restores an allow, or locks a path",
		"cmd/edgeproxy/route.go":                           "reads passwords and certificates",
		"node/internal/meshwide/client_rules_countries.go": "finds countries",
		"node/internal/admin/effects/mistakes.go":          "finds allows without a common client",
	}
	for _, p := range packages(t) {
		for _, name := range p.GoFiles {
			text, _ := os.ReadFile(filepath.Join(p.Dir, name))
			if found := names.Find(text); found != nil && p.name() != "mesh/httproute" && reasons[p.name()+"/"+name] == "" {
				t.Errorf("%s/%s has %s: ask for a role instead", p.name(), name, found)
			}
		}
	}
}

// A process that closes a descriptor of its database loses SQLite's locks, and any name can be a link to that file.
func TestAPOPReadsFilesThroughPackageDisk(t *testing.T) {
	opensByName := regexp.MustCompile(`(?m)^[^/\n]*\b(os\.(Open|ReadFile)|tls\.LoadX509KeyPair)\([^"]`) // a literal is a file of the system
	exempt := patterns{"cmd/...", "bench/...", "cluster-tests/...", "internal/disk", "internal/sys", "internal/testkit/...", "wg/device"}
	const lockFile = "node/internal/installation/lock.go" // it stays open
	for _, p := range packages(t) {
		for _, name := range p.GoFiles {
			file := filepath.Join(p.name(), name)
			source, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if opensByName.Match(source) && !exempt.has(p.name()) && file != lockFile {
				t.Errorf("%s opens a file by itself: use disk.Open or disk.ReadFile", file)
			}
		}
	}
}

// Advice that reads the patch of a command never reaches a file. Package effects judges the resulting rows instead.
func TestWarningsAndEffectsReadNoPatch(t *testing.T) {
	patch := regexp.MustCompile(`\bapi\.\w*Patch\b`)
	judges := patterns{"node/internal/status/warnings", "node/internal/admin/effects"}
	for _, p := range packages(t) {
		if !judges.has(p.name()) {
			continue
		}
		for _, name := range p.GoFiles {
			source, err := os.ReadFile(filepath.Join(p.Dir, name))
			if err != nil {
				t.Fatal(err)
			}
			if found := patch.Find(source); found != nil {
				t.Errorf("%s/%s reads an %s: compare the snapshots instead", p.name(), name, found)
			}
		}
	}
}

// mayReadAllBackends has the files that do so for a request about all of them, or after a rare event.
var mayReadAllBackends = []string{
	"mesh/snapshot.go", "proxy/route/table.go", "health/monitor/assign.go", "node/internal/dns/relayed.go",
	"node/internal/admin/backend_views.go", "node/internal/status/metrics/apps.go", "node/internal/status/warnings/places.go",
}

func TestFewFilesReadAllBackends(t *testing.T) {
	readsAll := regexp.MustCompile(`\b(Backends|snap|Snapshot\(\))\.All\(\)`)
	for _, p := range packages(t) {
		for _, name := range p.GoFiles {
			file := filepath.Join(p.name(), name)
			source, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if readsAll.Match(source) && !slices.Contains(mayReadAllBackends, file) {
				t.Errorf("%s reads all backends: for each change or each second, use Since, Where or Lookup of mesh.Backends", file)
			}
		}
	}
}

// mayUseCurrentProtocol has the files that announce this release's number, and the one that guards the options with IsNew.
var mayUseCurrentProtocol = []string{"gossip/handshake.go", "gossip/wire.go", "node/internal/replication/membership.go", "node/upgrade.go", "node/process.go"}

// A gate that compares with the current number would turn its feature off in the upgrade to the next release.
func TestNoGateComparesWithTheCurrentProtocol(t *testing.T) {
	usesCurrent := regexp.MustCompile(`(?m)^[^/\n]*\bprotocol\.Current\b`) // not in a comment
	for _, p := range packages(t) {
		for _, name := range p.GoFiles {
			file := filepath.Join(p.name(), name)
			source, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if usesCurrent.Match(source) && !slices.Contains(mayUseCurrentProtocol, file) {
				t.Errorf("%s uses protocol.Current: give the feature a constant with its own number in package protocol", file)
			}
		}
	}
}
