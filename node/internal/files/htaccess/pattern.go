package htaccess

import (
	"regexp"
	"regexp/syntax"
	"strings"
)

// maxProgram limits the instructions of the regular expressions in one budget, and so their memory and the time of a match.
// docs/reference/php.md states it.
const maxProgram = 5000

// budget is what some regular expressions have used of maxProgram.
type budget struct{ patternBytes, programSize int }

// Go cannot read a lookahead or a lookbehind. These take its place.
const (
	matchLess = `[^\x00-\x{10FFFF}]` // the alternative with the assertion never matches
	matchMore = `(?:)`               // the assertion always holds
)

const (
	escapeOrClass = `\\.|\[(?:\\.|[^\]\\])*\]`
	noParenthesis = `(?:` + escapeOrClass + `|[^()\\\[])`
)

// lookaround matches an assertion with at most one level of groups. It also matches the parts of a pattern in which a
// parenthesis has no meaning, so that a search passes over them.
var lookaround = regexp.MustCompile(escapeOrClass + `|\(\?<?[!=](?:` + noParenthesis + `|\(` + noParenthesis + `*\))*\)`)

// compile returns nil if Go cannot read a pattern, or if that exceeds the rest of the budget.
// standIn is matchLess or matchMore. The result is exact if the pattern has not needed it.
func (b *budget) compile(pattern, standIn string) (matches func(string) bool, isExact bool) {
	b.patternBytes += len(pattern)
	if b.patternBytes > maxProgram { // parsing has its cost too
		return nil, false
	}
	readable := lookaround.ReplaceAllStringFunc(pattern, func(part string) string {
		if strings.HasPrefix(part, "(") {
			return standIn
		}
		return part
	})
	isExact = readable == pattern
	readable = "(?s)" + readable // Apache's dot also matches a newline
	tree, err := syntax.Parse(readable, syntax.Perl)
	if err != nil {
		return nil, false
	}
	size := programSize(tree) + 8 // for the rest of a Regexp
	if b.programSize+size > maxProgram {
		return nil, false
	}
	compiled, err := regexp.Compile(readable)
	if err != nil {
		return nil, false
	}
	b.programSize += size
	literal := requiredLiteral(tree) // in a long list, it rules most patterns out at a tenth of the cost
	return func(text string) bool { return strings.Contains(text, literal) && compiled.MatchString(text) }, isExact
}

// requiredLiteral returns a text that each match of a pattern contains. It may be empty.
func requiredLiteral(re *syntax.Regexp) (longest string) {
	if re.Op != syntax.OpConcat {
		return ""
	}
	for _, sub := range re.Sub {
		if sub.Op == syntax.OpLiteral && sub.Flags&syntax.FoldCase == 0 && len(sub.Rune) > len(longest) {
			longest = string(sub.Rune)
		}
	}
	return longest
}

// programSize estimates the instructions of a pattern. A large class of characters counts as several.
func programSize(re *syntax.Regexp) int {
	size := 1 + len(re.Rune)
	if re.Op == syntax.OpCharClass {
		size = 1 + len(re.Rune)/8
	}
	for _, sub := range re.Sub {
		size += programSize(sub)
	}
	return size * max(re.Min, re.Max, 1) // package syntax limits the product of nested counts to 1000
}
