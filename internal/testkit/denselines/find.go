package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"path/filepath"
	"slices"

	"golang.org/x/tools/go/packages"
	"golang.org/x/tools/go/types/typeutil"
)

const (
	hiddenWrite = "a write is hidden in if or switch; give it a line of its own"
	chainedCall = "cmp.Or has a call that returns an error; check each error with if"
)

// findings has the dense lines as "FILE:LINE: REASON", by the directory of their package.
type findings map[string][]string

// findIn returns the dense lines of the packages that match a pattern, and of their tests. Paths are relative to the module.
func findIn(pattern string) (findings, error) {
	const mode = packages.NeedSyntax | packages.NeedTypes | packages.NeedTypesInfo | packages.NeedModule
	loaded, err := packages.Load(&packages.Config{Mode: mode, Tests: true, BuildFlags: []string{"-tags=slow"}}, pattern)
	if err != nil {
		return nil, err
	}
	if packages.PrintErrors(loaded) > 0 {
		return nil, errors.New("the code does not compile")
	}
	found, seen := findings{}, map[string]bool{} // a file is also in the package's variant for tests
	for _, p := range loaded {
		for _, file := range p.Syntax {
			path, err := filepath.Rel(p.Module.Dir, p.Fset.Position(file.Package).Filename)
			if err != nil || !filepath.IsLocal(path) || seen[path] { // generated files are in Go's cache
				continue
			}
			seen[path] = true
			dir := filepath.Dir(path)
			for node := range ast.Preorder(file) {
				if reason := whyDense(p.TypesInfo, node); reason != "" {
					found[dir] = append(found[dir], fmt.Sprintf("%s:%d: %s", path, p.Fset.Position(node.Pos()).Line, reason))
				}
			}
		}
	}
	return found, nil
}

// whyDense returns hiddenWrite, chainedCall or "".
func whyDense(info *types.Info, node ast.Node) string {
	switch n := node.(type) {
	case *ast.IfStmt:
		if isWrite(n.Init) && !isCheckOfResult(info, n.Init, n.Cond) {
			return hiddenWrite
		}
	case *ast.SwitchStmt:
		if isWrite(n.Init) {
			return hiddenWrite
		}
	case *ast.TypeSwitchStmt:
		if isWrite(n.Init) {
			return hiddenWrite
		}
	case *ast.CallExpr:
		isStep := func(arg ast.Expr) bool { return mayFail(info, arg) }
		if calleeOf(info, n) == "cmp.Or" && slices.ContainsFunc(n.Args, isStep) {
			return chainedCall
		}
	}
	return ""
}

// isWrite reports whether a statement changes something that exists outside it. A declaration by := does not.
func isWrite(statement ast.Stmt) bool {
	switch s := statement.(type) {
	case *ast.AssignStmt:
		return s.Tok != token.DEFINE
	case *ast.IncDecStmt:
		return true
	}
	return false
}

// isCheckOfResult reports whether an if is one of Go's two idioms, in which the condition tests the last result of the
// assignment: "if n, err = f(); err != nil", or "if v, ok = m[k]; ok".
func isCheckOfResult(info *types.Info, init ast.Stmt, condition ast.Expr) bool {
	assignment, ok := init.(*ast.AssignStmt)
	if !ok || len(assignment.Rhs) != 1 {
		return false
	}
	last := assignment.Lhs[len(assignment.Lhs)-1]
	isOK := len(assignment.Lhs) > 1 && types.Identical(info.TypeOf(last), types.Typ[types.Bool])
	if !isOK && !isError(info.TypeOf(last)) {
		return false
	}
	for node := range ast.Preorder(condition) {
		if part, ok := node.(ast.Expr); ok && types.ExprString(part) == types.ExprString(last) {
			return true
		}
	}
	return false
}

// mayFail reports whether an expression is a call that returns an error. A call that only makes an error is a value.
func mayFail(info *types.Info, e ast.Expr) bool {
	call, ok := ast.Unparen(e).(*ast.CallExpr)
	if !ok || !isError(info.TypeOf(call)) || info.Types[call.Fun].IsType() {
		return false
	}
	return !slices.Contains([]string{"errors.New", "fmt.Errorf"}, calleeOf(info, call))
}

// calleeOf returns the full name of a called function, or "" if the call is that of a value.
func calleeOf(info *types.Info, call *ast.CallExpr) string {
	if callee, ok := typeutil.Callee(info, call).(*types.Func); ok {
		return callee.FullName()
	}
	return ""
}

var errorType = types.Universe.Lookup("error").Type().Underlying().(*types.Interface)

func isError(t types.Type) bool { return t != nil && types.Implements(t, errorType) }
