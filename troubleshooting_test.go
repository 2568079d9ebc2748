package edgeproxy_test

import (
	"go/ast"
	"go/token"
	"os"
	"path/filepath"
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
			ast.Inspect(parse(t, filepath.Join(p.Dir, name), 0), func(n ast.Node) bool { return visit(p.name()+"/"+name, n) })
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
