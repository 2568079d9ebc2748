package licenses_test

import (
	"bytes"
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const repoRoot = "../../../.."

// component is a module, or other code in the program.
type component struct {
	name, source string
	dir          string
	files        []string // licences and notices, relative to dir
}

// notModules is the code that "go list" does not report. Some installations of Go lack its licence, so testdata has a copy.
var notModules = []component{
	{"Go, with its standard library", "https://go.dev/dl/", "testdata/go", []string{"LICENSE", "PATENTS"}},
	{"GNU C Library (glibc)", "https://sourceware.org/glibc/", "testdata/glibc", []string{"COPYRIGHT", "LICENSE"}},
	{name: "SQLite, which is in the public domain", source: "https://sqlite.org/"},
	{"uPlot", "https://github.com/leeoniya/uPlot", repoRoot + "/node/internal/admin/webpage", []string{"uplot.license.txt"}},
}

var noticeName = regexp.MustCompile(`(?i)^((un)?licen[cs]e|notice|copying|copyright|patent|third.?party)s?([-._]|$)`)

// unrelated are files about things that the program does not contain.
var unrelated = []string{
	"modernc.org/memory/LICENSE-LOGO",
	"modernc.org/sqlite/LICENSE-3RD-PARTY.md", // its whole module graph; the linked modules have their own entries
}

// copyrightHeaders names a source file for each module whose licence requires a copyright line, but has none.
var copyrightHeaders = map[string][]string{"golang.zx2c4.com/wireguard": {"device/device.go"}}

// goPackage is a package as "go list" describes it.
type goPackage struct {
	ImportPath string
	Module     *goModule // nil in the standard library
}

type goModule struct {
	Path, Version, Dir string
	Main               bool
}

// linkedPackages returns the packages of the programs, as built with these further variables. It compiles nothing.
func linkedPackages(t *testing.T, env ...string) (all []goPackage) {
	t.Helper()
	var stderr bytes.Buffer
	cmd := exec.Command("go", "list", "-buildvcs=false", "-deps", "-json=ImportPath,Module",
		"-tags=osusergo,netgo,sqlite_omit_load_extension", "./cmd/edgeproxy", "./cmd/mock-backend")
	cmd.Dir, cmd.Env, cmd.Stderr = repoRoot, append(os.Environ(), env...), &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list with %v: %v\n%s", env, err, &stderr)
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

// componentsOf returns edgeproxy, then notModules, then the other modules of these packages by name.
func componentsOf(t *testing.T, packages []goPackage) []component {
	dirs := map[goModule][]string{}
	for _, p := range packages {
		if m := p.Module; m != nil {
			dirs[*m] = append(dirs[*m], withParents("."+strings.TrimPrefix(p.ImportPath, m.Path))...)
		}
	}
	all := slices.Clone(notModules)
	for _, m := range slices.SortedFunc(maps.Keys(dirs), func(a, b goModule) int { return strings.Compare(a.Path, b.Path) }) {
		files := slices.Concat(copyrightHeaders[m.Path], m.noticesIn(t, dirs[m]))
		if m.Main {
			all = slices.Insert(all, 0, component{"edgeproxy", "https://" + m.Path, m.Dir, files})
		} else {
			all = append(all, component{m.Path + " " + m.Version, m.sourceURL(), m.Dir, files})
		}
	}
	return all
}

// withParents returns a relative directory and all above it, up to ".".
func withParents(dir string) []string {
	if dir == "." {
		return []string{dir}
	}
	return append(withParents(path.Dir(dir)), path.Clean(dir))
}

// noticesIn returns the licences and notices in these directories of the module. It fails if there is none.
func (m goModule) noticesIn(t *testing.T, dirs []string) (files []string) {
	slices.Sort(dirs)
	for _, dir := range slices.Compact(dirs) {
		entries, err := os.ReadDir(filepath.Join(m.Dir, dir))
		if err != nil {
			t.Fatal(err)
		}
		for _, entry := range entries {
			file := path.Join(dir, entry.Name())
			isNotice := !entry.IsDir() && path.Ext(file) != ".go" && noticeName.MatchString(entry.Name())
			if isNotice && !slices.Contains(unrelated, m.Path+"/"+file) {
				files = append(files, file)
			}
		}
	}
	if len(files) == 0 {
		t.Fatalf("%s has no licence file in %s; if the file has an unusual name, add that to noticeName", m.Path, m.Dir)
	}
	return files
}

// sourceURL returns the page of this version, which links to its source.
func (m goModule) sourceURL() string { return "https://pkg.go.dev/" + m.Path + "@" + m.Version }

// read returns one of the component's files. Of Go source it returns only the header.
func (c component) read(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(c.dir, file))
	if err != nil {
		t.Fatal(err)
	}
	if path.Ext(file) == ".go" {
		text, _, _ = bytes.Cut(text, []byte("\npackage "))
	}
	return string(text)
}
