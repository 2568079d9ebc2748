package protocol_test

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/gossip/protocol"
)

// notGates are the constants of the package that are no gates.
var notGates = []string{"Current", "Oldest", "Remedy", "Tag"}

// wrongGates returns a line for each gate in a source file that must be deleted or corrected.
func wrongGates(t *testing.T, source string) (faults []string) {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), "", source, 0)
	if err != nil {
		t.Fatal(err)
	}
	for _, decl := range file.Decls {
		constants, ok := decl.(*ast.GenDecl)
		if !ok || constants.Tok != token.CONST {
			continue
		}
		for _, spec := range constants.Specs {
			gate := spec.(*ast.ValueSpec)
			if fault := checkGate(gate); fault != "" {
				faults = append(faults, fmt.Sprintf("the gate %s %s", gate.Names[0], fault))
			}
		}
	}
	return faults
}

// checkGate returns what is wrong with a constant, or "".
func checkGate(gate *ast.ValueSpec) string {
	if slices.Contains(notGates, gate.Names[0].Name) {
		return ""
	}
	switch number, ok := literalOf(gate); {
	case !ok || number > protocol.Current:
		return "must be a number, that at which its feature came"
	case number <= protocol.Oldest:
		return "is no longer needed: delete it, with the code for older POPs"
	}
	return ""
}

// literalOf returns the value of a constant, or false if that is not written as one integer.
func literalOf(constant *ast.ValueSpec) (int, bool) {
	if len(constant.Values) != 1 {
		return 0, false
	}
	literal, ok := constant.Values[0].(*ast.BasicLit)
	if !ok {
		return 0, false
	}
	number, err := strconv.Atoi(literal.Value)
	return number, err == nil
}

func TestEveryGateIsStillNeeded(t *testing.T) {
	files, _ := filepath.Glob("*.go") // the pattern is valid
	for _, name := range slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
		source, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, fault := range wrongGates(t, string(source)) {
			t.Errorf("%s: %s", name, fault)
		}
	}
}

func TestOldAndMovingGatesAreNamed(t *testing.T) {
	source := fmt.Sprintf("package protocol; const (Needed = %d; Old = %d; Moving = Current); const Early = %d", protocol.Current, protocol.Oldest, protocol.Current+1)
	want := []string{
		"the gate Old is no longer needed: delete it, with the code for older POPs",
		"the gate Moving must be a number, that at which its feature came",
		"the gate Early must be a number, that at which its feature came",
	}
	if got := wrongGates(t, source); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
