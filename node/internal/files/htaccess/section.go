package htaccess

import (
	"path"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
)

// truth is the value of a condition. The minimum of two is their conjunction.
type truth uint8

const (
	no truth = iota
	maybe
	yes
)

func truthOf(b bool) truth {
	if b {
		return yes
	}
	return no
}

func (t truth) not() truth { return yes - t }

// section has the rules that Apache merges as one.
type section struct {
	matches  func(name string) bool // nil outside of <Files> and <FilesMatch>
	isForAll bool                   // <Files *>
	applies  truth                  // by the conditions around it
	require  group
	hosts    hostRules
}

// group combines Require lines, as <RequireAny> does unless needsAll is set.
type group struct {
	access   Access
	needsAll bool
}

func (g *group) add(a Access) {
	switch {
	case a == unset:
	case g.needsAll && g.access != unset:
		g.access = min(g.access, a)
	default:
		g.access = max(g.access, a)
	}
}

// hostRules are Order, Allow, Deny and Satisfy. Any of them in a section drops all four of the earlier sections.
type hostRules struct {
	isSet      bool
	denyWins   bool // Order allow,deny, which also denies by default
	deniesAll  bool
	allowed    Access // by the Allow lines
	satisfyAny bool
}

func (h hostRules) access() Access {
	switch {
	case !h.isSet:
		return unset
	case h.denyWins && h.deniesAll:
		return Closed
	case h.denyWins, h.deniesAll:
		return max(h.allowed, Closed)
	}
	return Open
}

// matcher returns the test for names of a <Files> or <FilesMatch>, or nil if its pattern cannot be used.
func (p *parser) matcher(tag string, args []string) func(name string) bool {
	isRegexp := tag == "filesmatch"
	if len(args) == 2 && args[0] == "~" {
		isRegexp, args = true, args[1:]
	}
	if len(args) != 1 {
		return nil
	}
	if isRegexp {
		return p.compile("(?s)" + args[0]) // Apache's dot also matches a newline
	}
	wildcard := strings.ReplaceAll(args[0], "[!", "[^")
	if _, err := path.Match(wildcard, ""); err != nil {
		return nil
	}
	return func(name string) bool {
		matches, _ := path.Match(wildcard, name) // the pattern is valid
		return matches
	}
}

// maxProgram limits the instructions of a file's regular expressions, and so their memory and the time of a match.
// docs/reference/php.md states it.
const maxProgram = 5000

// compile returns nil if Go cannot read a pattern, or if that exceeds the rest of maxProgram.
func (p *parser) compile(pattern string) func(name string) bool {
	if p.patternBytes += len(pattern); p.patternBytes > maxProgram { // parsing has its cost too
		return nil
	}
	tree, err := syntax.Parse(pattern, syntax.Perl)
	if err != nil {
		return nil
	}
	size := programSize(tree) + 8 // for the rest of a Regexp
	if p.file.programSize+size > maxProgram {
		return nil
	}
	compiled, err := regexp.Compile(pattern)
	if err != nil {
		return nil
	}
	p.file.programSize += size
	return compiled.MatchString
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

// usualModules are in every usual installation of Apache 2.4.
var usualModules = []string{"access_compat", "auth_basic", "authn_core", "authn_file", "authz_core", "authz_host", "authz_user", "version"}

// hasModule evaluates the argument of <IfModule>, as in "!mod_authz_core.c" or "authz_core_module".
func hasModule(name string) truth {
	if name, isNegated := strings.CutPrefix(name, "!"); isNegated {
		return hasModule(strings.TrimLeft(name, "!")).not()
	}
	if slices.ContainsFunc(usualModules, func(m string) bool { return name == "mod_"+m+".c" || name == m+"_module" }) {
		return yes
	}
	return maybe
}

// olderVersion matches a comparison with a version that every usual Apache 2.4 exceeds.
var olderVersion = regexp.MustCompile(`^!?[<>]=?2\.([0-3](\.\d+)?|4(\.\d)?)$`)

// hasVersion evaluates the arguments of <IfVersion>, without spaces.
func hasVersion(test string) truth {
	if !olderVersion.MatchString(test) {
		return maybe
	}
	return truthOf(test[0] == '>' || strings.HasPrefix(test, "!<"))
}
