package edgeproxy_test

import (
	"go/ast"
	"go/token"
	"go/types"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

const troubleshootingPage = "docs/troubleshooting.md"

func readTroubleshooting(t *testing.T) string {
	page, err := os.ReadFile(troubleshootingPage)
	if err != nil {
		t.Fatal(err)
	}
	return string(page)
}

// inspectProduct calls visit for each syntax node of the files that are not tests.
func inspectProduct(t *testing.T, visit func(file string, n ast.Node) bool) {
	for _, p := range packages(t) {
		if strings.HasPrefix(p.name(), "cluster-tests") || strings.HasPrefix(p.name(), "bench") {
			continue
		}
		for _, name := range p.GoFiles {
			ast.Inspect(p.parse(t, name, 0), func(n ast.Node) bool { return visit(p.name()+"/"+name, n) })
		}
	}
}

// stringValue returns the value of a string literal, or "" for any other node.
func stringValue(n ast.Node) (value string) {
	if lit, ok := n.(*ast.BasicLit); ok && lit.Kind == token.STRING {
		value, _ = strconv.Unquote(lit.Value) // the parser has accepted it
	}
	return value
}

// warningLiterals returns n if it is a literal of api.Warning that is not empty, or its elements if it is a slice of them.
func warningLiterals(n ast.Node) (all []*ast.CompositeLit) {
	lit, ok := n.(*ast.CompositeLit)
	if !ok || lit.Type == nil || len(lit.Elts) == 0 {
		return nil
	}
	switch types.ExprString(lit.Type) {
	case "api.Warning":
		all = append(all, lit)
	case "[]api.Warning":
		for _, e := range lit.Elts {
			if element, ok := e.(*ast.CompositeLit); ok {
				all = append(all, element)
			}
		}
	}
	return all
}

// helpField returns the value of the field Help, or nil.
func helpField(lit *ast.CompositeLit) ast.Expr {
	for _, e := range lit.Elts {
		if field, ok := e.(*ast.KeyValueExpr); ok && types.ExprString(field.Key) == "Help" {
			return field.Value
		}
	}
	return nil
}

// takesHelp reports whether call is to a closure whose first parameter is called help.
func takesHelp(call *ast.CallExpr) bool {
	name, ok := call.Fun.(*ast.Ident)
	if !ok || name.Obj == nil {
		return false
	}
	assign, ok := name.Obj.Decl.(*ast.AssignStmt)
	if !ok {
		return false
	}
	closure, ok := assign.Rhs[0].(*ast.FuncLit)
	return ok && strings.HasPrefix(types.ExprString(closure.Type), "func(help,")
}

// TestEveryWarningNamesItsEntry: Help is a string literal, in the warning itself or as the argument help of
// the closure that makes it. It is the anchor of an entry, and every entry has a warning.
func TestEveryWarningNamesItsEntry(t *testing.T) {
	_, entries, _ := strings.Cut(readTroubleshooting(t), "\n## Warnings\n")
	used := map[string]bool{}
	for _, heading := range regexp.MustCompile(`(?m)^### (.*)`).FindAllStringSubmatch(entries, -1) {
		used[strings.ReplaceAll(strings.ToLower(heading[1]), " ", "-")] = false
	}
	use := func(file string, help ast.Expr) {
		anchor := stringValue(help)
		if _, ok := used[anchor]; !ok {
			t.Errorf("%s: a warning has Help %q, which is no entry under Warnings in %s", file, anchor, troubleshootingPage)
		}
		used[anchor] = true
	}
	inspectProduct(t, func(file string, n ast.Node) bool {
		if v, ok := n.(*ast.ValueSpec); ok && v.Names[0].Name == "checksAfterExpulsion" {
			return false // a checklist that status does not print
		}
		if call, ok := n.(*ast.CallExpr); ok && takesHelp(call) {
			use(file, call.Args[0])
		}
		for _, lit := range warningLiterals(n) {
			if help := helpField(lit); help == nil || types.ExprString(help) != "help" {
				use(file, help)
			}
		}
		return true
	})
	for anchor, isUsed := range used {
		if !isUsed {
			t.Errorf("%s: no warning names the entry %s", troubleshootingPage, anchor)
		}
	}
}

// TestTroubleshootingQuotesRealMessages looks in the source for the messages that begin a paragraph or a table row.
func TestTroubleshootingQuotesRealMessages(t *testing.T) {
	var literals strings.Builder
	inspectProduct(t, func(_ string, n ast.Node) bool {
		if s := stringValue(n); s != "" {
			literals.WriteString(s + "\n")
		}
		return true
	})
	for _, quotes := range regexp.MustCompile("(?m)(?:\n\n|^\\| )((?:`[^`]+`(?:, )?)+)(?::| \\|)").FindAllStringSubmatch(readTroubleshooting(t), -1) {
		for _, part := range strings.FieldsFunc(quotes[1], func(r rune) bool { return r == '`' || r == '…' }) {
			if part = strings.TrimSpace(part); !strings.HasPrefix(part, "edgeproxy ") && !strings.Contains(literals.String(), part) {
				t.Errorf("%s quotes %q, which no message has", troubleshootingPage, part)
			}
		}
	}
}
