package main

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	_ "github.com/edgeproxy/edgeproxy/gossip/memnet" // the only public package that the program does not import: without this, go test would not notice its changes
)

const module = "github.com/edgeproxy/edgeproxy/"

// private are the directories whose packages other programs do not import.
var private = []string{"bench", "cluster-tests", "cmd", "internal"}

// isWiring reports whether a line of go-api.txt belongs to a package that is not meant for other programs.
func isWiring(line string) bool {
	return !slices.Contains([]string{"api", "config", "mesh", "node"}, line[:strings.IndexAny(line, " .")])
}

func TestReleasedWiringGrowsOnlyWithReasons(t *testing.T) {
	const released = 2091 // up to 0.4
	withoutReason := 0
	for _, line := range readLines(t, releasedDir+"/go-api.txt") {
		if _, reason, _ := strings.Cut(line, reasonMark); isWiring(line) && strings.TrimSpace(reason) == "" {
			withoutReason++
		}
	}
	if withoutReason != released {
		t.Errorf("go-api.txt has %d lines without a reason outside api, config, mesh and node, want %d: "+
			"end each new one with %q and its reason, and remove none", withoutReason, released, reasonMark)
	}
}

// goSurface is the exported API of all public packages, as the compiler has it.
//
//	api func Dial(string, string) (*api.Client, error)
//	api type Backend struct
//	api.Backend field Weight int64
//	api.Backend is comparable
//	api.Client method Status(context.Context) (api.Status, error)
func goSurface(t *testing.T) surface { return exported(compiled(t)) }

// exported lists what packages export. A type that was renamed, and has its old
// name as an alias, still has the lines of the old one.
func exported(packages map[string]*types.Package) surface {
	s := surface{file: "go-api.txt", needsReason: isWiring}
	aliases := map[string]string{}
	for path, p := range packages {
		if isInternal(path) {
			continue
		}
		for _, name := range p.Scope().Names() {
			o := p.Scope().Lookup(name)
			if _, alias := o.Type().(*types.Alias); alias && isType(o) {
				aliases[path+"."+name] = spell(types.Unalias(o.Type()))
			}
			if o.Exported() {
				s.lines = append(s.lines, declaration(path, o)...)
			}
		}
	}
	typeName := regexp.MustCompile(`\w[\w./-]*\.[A-Za-z]\w*`)
	s.same = func(line string) string {
		return typeName.ReplaceAllStringFunc(line, func(name string) string {
			if isInternal(name) || !token.IsExported(name[strings.LastIndex(name, ".")+1:]) {
				return "hidden" // users cannot name it
			}
			return cmp.Or(aliases[name], name)
		})
	}
	return s
}

// isInternal reports whether Go forbids other modules to import the package.
func isInternal(path string) bool { return strings.Contains("/"+path, "/internal/") }

// compiled returns the public packages without their function bodies, by path.
func compiled(t *testing.T) map[string]*types.Package {
	t.Helper()
	args := append([]string{"list", "-export", "-f", "{{.ImportPath}} {{.Export}}"}, buildFlags()...)
	dirs, err := os.ReadDir("../..")
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range dirs {
		if d.IsDir() && !strings.HasPrefix(d.Name(), ".") && !slices.Contains(private, d.Name()) {
			args = append(args, "../../"+d.Name()+"/...") // for an import path, go would download the whole module graph
		}
	}
	list := exec.Command("go", args...)
	var stderr strings.Builder
	list.Stderr = &stderr
	out, err := list.Output()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, stderr.String())
	}
	files := map[string]string{}
	for line := range strings.Lines(string(out)) {
		if path, file, ok := strings.Cut(strings.TrimSpace(line), " "); ok {
			files[path] = file
		}
	}
	from := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(files[path]) })
	all := map[string]*types.Package{}
	for path := range files {
		p, err := from.Import(path)
		if err != nil {
			t.Fatal(err)
		}
		all[qualifier(p)] = p
	}
	return all
}

// buildFlags are those of this test: what they compile is in the build cache.
func buildFlags() (flags []string) {
	info, _ := debug.ReadBuildInfo()
	for _, s := range info.Settings {
		if slices.Contains([]string{"-race", "-tags", "-trimpath"}, s.Key) {
			flags = append(flags, s.Key+"="+s.Value)
		}
	}
	return flags
}

// declaration returns the lines of one exported name.
func declaration(path string, o types.Object) []string {
	line := path + " %s " + o.Name() + "%s"
	switch o := o.(type) {
	case *types.Const:
		value := " = " + o.Val().ExactString()
		if path+"."+o.Name() == "crdt/sqlite.Driver" {
			value = "" // it depends on CGO_ENABLED
		}
		return []string{fmt.Sprintf(line, "const", " "+spell(o.Type())+value)}
	case *types.Var:
		return []string{fmt.Sprintf(line, "var", " "+anyLength(o.Type()))}
	case *types.Func:
		return []string{fmt.Sprintf(line, "func", call(o))}
	}
	if _, alias := o.Type().(*types.Alias); alias {
		return []string{fmt.Sprintf(line, "type", " "+kind(o.Type()))} // its members are those of the type that it names
	}
	return append(members(path+"."+o.Name(), o.Type()), fmt.Sprintf(line, "type", " "+kind(o.Type())))
}

// members returns the lines of a type's exported fields and methods.
func members(of string, t types.Type) (lines []string) {
	if s, ok := t.Underlying().(*types.Struct); ok {
		lines = fields(of, s)
		if types.Comparable(t) && isValue(t, s) {
			lines = append(lines, of+" is comparable") // a new slice, map or function breaks == and keys of maps
		}
	}
	byValue := types.NewMethodSet(t)
	all := byValue
	if !types.IsInterface(t) {
		all = types.NewMethodSet(types.NewPointer(t))
	}
	for m := range all.Methods() {
		if !m.Obj().Exported() {
			continue
		}
		lines = append(lines, of+" method "+m.Obj().Name()+call(m.Obj()))
		if !strings.Contains(of, "()") { // else it may go round in circles
			lines = append(lines, resultMembers(of+" method "+m.Obj().Name()+"()", m.Obj())...)
		}
		if all != byValue && byValue.Lookup(m.Obj().Pkg(), m.Obj().Name()) != nil {
			lines = append(lines, of+" method "+m.Obj().Name()+" of a value")
		}
	}
	return lines
}

// isValue reports whether programs copy and compare a struct. They do not if it has unexported fields,
// and methods only on its pointer.
func isValue(t types.Type, s *types.Struct) bool {
	hasHidden := slices.ContainsFunc(slices.Collect(s.Fields()), func(f *types.Var) bool { return !f.Exported() })
	return !hasHidden || types.NewMethodSet(t).Len() > 0 || types.NewMethodSet(types.NewPointer(t)).Len() == 0
}

// resultMembers returns the members of results whose type has no exported name.
func resultMembers(of string, f types.Object) (lines []string) {
	for v := range f.Type().(*types.Signature).Results().Variables() {
		t := v.Type()
		if p, ok := t.(*types.Pointer); ok {
			t = p.Elem()
		}
		if n, ok := t.(*types.Named); ok && n.Obj().Pkg() != nil && !n.Obj().Exported() {
			lines = append(lines, members(of, t)...)
		}
	}
	return lines
}

func fields(of string, s *types.Struct) (lines []string) {
	for f := range s.Fields() {
		if f.Exported() {
			lines = append(lines, of+" field "+f.Name()+" "+spell(f.Type()))
		} else if inner, ok := f.Type().Underlying().(*types.Struct); ok && f.Embedded() {
			lines = append(lines, fields(of, inner)...) // promoted
		}
	}
	return lines
}

// kind is what a type is made of. A new method in an interface breaks the types
// that implement it, a new field in a struct does not.
func kind(t types.Type) string {
	switch u := t.Underlying().(type) {
	case *types.Struct:
		return "struct"
	case *types.Interface:
		var names []string
		for m := range u.Methods() {
			names = append(names, m.Name())
		}
		return "interface{" + strings.Join(names, ", ") + "}"
	default:
		return spell(u)
	}
}

// call is a function's type without its keyword and the names of its parameters.
func call(o types.Object) string { return strings.TrimPrefix(spell(o.Type()), "func") }

func spell(t types.Type) string { return types.TypeString(nameless(t), qualifier) }

// anyLength leaves out how long an array is: that of a list of columns grows.
func anyLength(t types.Type) string {
	if a, ok := t.(*types.Array); ok {
		return "[...]" + spell(a.Elem())
	}
	return spell(t)
}

// nameless takes the names of parameters out of a function's type.
func nameless(t types.Type) types.Type {
	f, ok := t.(*types.Signature)
	if !ok {
		return t
	}
	tuple := func(of *types.Tuple) *types.Tuple {
		var out []*types.Var
		for v := range of.Variables() {
			out = append(out, types.NewParam(token.NoPos, nil, "", nameless(v.Type())))
		}
		return types.NewTuple(out...)
	}
	return types.NewSignatureType(nil, nil, nil, tuple(f.Params()), tuple(f.Results()), f.Variadic())
}

func qualifier(p *types.Package) string { return strings.TrimPrefix(p.Path(), module) }

func isType(o types.Object) bool { _, ok := o.(*types.TypeName); return ok }

// TestRenamedType: a new name for a type breaks nobody where the old one is an
// alias; without the alias, and where a member is gone, the loss is named.
func TestRenamedType(t *testing.T) {
	const old = "type Mesh struct{ Peers []Mesh }\nfunc (*Mesh) Run(of Mesh) error { return nil }\nfunc New(name string) *Mesh { return nil }\n" +
		"type hidden struct{}\nfunc (*hidden) Close() {}\nfunc (*Mesh) Hidden() *hidden { return nil }\n"
	renamed := strings.ReplaceAll(old, "Mesh", "Replicator")
	released := exported(checked(t, old)).lines
	for _, c := range []struct{ source, gone, added string }{
		{old, "", ""},
		{renamed + "type Mesh = Replicator", "", "p type Replicator struct"},
		{strings.Replace(renamed, "Peers", "peers", 1) + "type Mesh = Replicator", "p.Mesh field Peers []p.Mesh", "p type Replicator struct"},
		{strings.Replace(old, "of Mesh", "of *Mesh", 1), "p.Mesh method Run(p.Mesh) error", "p.Mesh method Run(*p.Mesh) error"},
		{strings.ReplaceAll(old, "hidden", "secret"), "", ""},
		{strings.Replace(old, "(*hidden) Close", "(*hidden) Shut", 1), "p.Mesh method Hidden() method Close()", "p.Mesh method Hidden() method Shut()"},
		{strings.Replace(old, "(*Mesh) Run", "(Mesh) Run", 1), "", "p.Mesh method Run of a value"},
	} {
		gone, added := exported(checked(t, c.source)).differences(released)
		if strings.Join(gone, "; ") != c.gone || strings.Join(added, "; ") != c.added {
			t.Errorf("%s\ngone %q, want %q\nadded %q, want %q", c.source, gone, c.gone, added, c.added)
		}
	}
	if gone, _ := exported(checked(t, renamed)).differences(released); !slices.Contains(gone, "p type Mesh struct") {
		t.Errorf("without an alias only %q are gone", gone)
	}
}

// TestTypeNoLongerComparable: a new field is a break if it ends ==, also if it is unexported or nested.
func TestTypeNoLongerComparable(t *testing.T) {
	const source = "type Info struct{ Load Load }\ntype Load struct{ N int; %[1]s }\ntype Server struct{ n int; %[1]s }\nfunc (*Server) Run() {}"
	released := exported(checked(t, fmt.Sprintf(source, ""))).lines
	for field, want := range map[string]string{
		"Name string":    "",
		"Addrs []string": "p.Info is comparable; p.Load is comparable",
		"hook func()":    "p.Info is comparable; p.Load is comparable",
	} {
		gone, _ := exported(checked(t, fmt.Sprintf(source, field))).differences(released)
		if got := strings.Join(gone, "; "); got != want {
			t.Errorf("with %s, gone is %q, want %q", field, got, want)
		}
	}
}

// checked is a package p of this source.
func checked(t *testing.T, source string) map[string]*types.Package {
	t.Helper()
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, "p.go", "package p\n"+source, 0)
	if err != nil {
		t.Fatal(err)
	}
	p, err := new(types.Config).Check("p", files, []*ast.File{file}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return map[string]*types.Package{"p": p}
}
