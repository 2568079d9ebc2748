package htaccess

import "slices"

// This file applies the lines of mod_rewrite and mod_alias that refuse a path. rewrite.go reads them.

// Target is what a requested path leads to. The order matters: a rule applies to all targets up to one.
type Target uint8

const (
	Missing   Target = iota
	Directory        // its own URL
	Named            // a file, also with more path after a script's name
	Implied          // an index or the front controller, which the client has not named
)

// rewrites are those lines of one file.
type rewrites struct {
	replacesOuter bool  // the file has a line of mod_rewrite, so the rules of the files above it do not count
	engine        truth // maybe without a RewriteEngine
	hasEnd        bool  // a rule has the flag END
	rules         []*rewriteRule
	refusals      []*rewriteRule // those of rules that refuse

	redirectPaths    map[string]int // the lines of Redirect, by their path
	redirectPatterns []*rewriteRule // of RedirectMatch
}

// rewriteRule refuses a path, skips some rules, or else exempts the path from all later rules.
type rewriteRule struct {
	line    int
	number  int // among all RewriteRule lines of the file
	matches func(path string) bool
	upTo    Target // it does not apply to a greater one
	refuses bool
	skips   int
}

// Refuses returns the line that refuses a path by RewriteRule, Redirect or RedirectMatch, or 0. by is the position of its file.
// The path begins with the slash of the top directory, and dirs has such a path for the directory of each file, with its final slash.
func (p Path) Refuses(path string, target Target, dirs []string) (line, by int) {
	for i, f := range p {
		if line := f.rewrites.redirectLine(path); line > 0 {
			return line, i
		}
	}
	by, isOn := p.innermostRewrites()
	if !isOn {
		return 0, 0
	}
	r := &p[by].rewrites
	inside := path[len(dirs[by]):]
	if r.hasEnd && target == Implied && inside == "index.php" { // Apache does not apply the rules to the result of END
		return 0, 0
	}
	return r.refusingLine(inside, target), by
}

// innermostRewrites returns the position of the only file whose rewrites count, and whether RewriteEngine is on there.
func (p Path) innermostRewrites() (position int, isOn bool) {
	for i, f := range p {
		if f.rewrites.replacesOuter {
			position = i
		}
		if f.rewrites.engine != maybe {
			isOn = f.rewrites.engine == yes
		}
	}
	return position, isOn
}

// refusingLine applies the rules to a path below their directory.
func (r *rewrites) refusingLine(path string, target Target) int {
	if firstMatch(r.refusals, path) == 0 { // most requests need not pass the exemptions, of which there can be thousands
		return 0
	}
	skippedUpTo := 0
	for _, rule := range r.rules {
		switch {
		case rule.number <= skippedUpTo, target > rule.upTo, !rule.matches(path):
		case rule.refuses:
			return rule.line
		case rule.skips > 0:
			skippedUpTo = rule.number + rule.skips
		default:
			return 0
		}
	}
	return 0
}

// redirectLine returns a Redirect for the path or for a directory above it, or else a RedirectMatch, or else 0.
func (r *rewrites) redirectLine(path string) int {
	for i := range len(path) {
		if path[i] != '/' {
			continue
		}
		if line := max(r.redirectPaths[path[:i]], r.redirectPaths[path[:i+1]]); line > 0 {
			return line
		}
	}
	if line := r.redirectPaths[path]; line > 0 {
		return line
	}
	return firstMatch(r.redirectPatterns, path)
}

// firstMatch returns the line of the first rule that matches a path, or 0.
func firstMatch(rules []*rewriteRule, path string) int {
	if i := slices.IndexFunc(rules, func(r *rewriteRule) bool { return r.matches(path) }); i >= 0 {
		return rules[i].line
	}
	return 0
}

func (r *rewrites) refusesAny() bool {
	return len(r.refusals)+len(r.redirectPaths)+len(r.redirectPatterns) > 0
}

// size estimates the bytes of the lines, without their patterns.
func (r *rewrites) size() int {
	size := 64 * (len(r.rules) + len(r.redirectPatterns))
	for path := range r.redirectPaths {
		size += 64 + len(path)
	}
	return size
}
