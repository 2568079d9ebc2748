package httproute

import (
	"net/url"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Apps differ in how they read a path. The plain reading only decodes each segment, and chooses the routes. Other
// readings take any of the rewrites in any order, and then merge slashes and ignore case and blanks. They keep the
// segments by which the plain reading has matched, so only the routes that they add can be bypassed.

// plainReading returns the decoded segments of an escaped path. The last one is "" if it ends with a slash.
func plainReading(path string) []string {
	segments := strings.Split(path[1:], "/")
	if !strings.Contains(path, "%") {
		return segments
	}
	for i, s := range segments {
		segments[i] = unescape(s)
	}
	return segments
}

// rewrites are the changes that some apps, or servers in front of them, make to an escaped path.
var rewrites = []func(string) string{
	decoder("%2F"), decoder("%5C"), decoder("%3B"),
	func(path string) string { return strings.ReplaceAll(path, `\`, "/") },
	func(path string) string { return before(path, "#") },
	func(path string) string { return before(path, "%00") },
	withoutParameters,
	withoutHost,
}

// decoder returns a rewrite that decodes one escape. It allocates nothing for a path without it.
func decoder(escape string) func(string) string {
	lower, char := strings.ToLower(escape), unescape(escape)
	return func(path string) string {
		return strings.ReplaceAll(strings.ReplaceAll(path, escape, char), lower, char)
	}
}

// Limits of the other forms of one path. docs/internals/http.md links here. Together they may cost twice as much as
// the path itself, and spareCost more.
const (
	maxForms  = 64
	spareCost = 20_000
	signCost  = 8 // of a byte that is no ASCII letter or digit; those cost 1
)

// appendForms appends all that the rewrites can make of the one path in forms. It returns nil if that exceeds a limit.
func appendForms(forms []string) []string {
	if !strings.ContainsAny(forms[0], `%\;#`) && !beginsLikeHost(forms[0]) {
		return forms
	}
	budget := 2*costOf(forms[0]) + spareCost
	for i := 0; i < len(forms); i++ {
		for _, rewrite := range rewrites {
			form := rewrite(forms[i])
			if slices.Contains(forms, form) {
				continue
			}
			if budget -= costOf(form); budget < 0 || len(forms) == maxForms {
				return nil
			}
			forms = append(forms, form)
		}
	}
	return forms
}

// costOf estimates the work to read a form. Most of it is for segments, escapes and letters beyond ASCII.
func costOf(form string) (cost int) {
	for _, c := range []byte(form) {
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9':
			cost++
		default:
			cost += signCost
		}
	}
	return cost
}

// looseReading is plainReading with merged slashes and folded segments.
func looseReading(path string) []string {
	if isVisibleASCII(path) {
		path = strings.ToLower(path) // one allocation instead of one for each segment
	}
	all := plainReading(path)
	segments := all[:0]
	for i, s := range all {
		if s = fold(s); s != "" || i == len(all)-1 {
			segments = append(segments, s)
		}
	}
	return segments
}

func before(s, separator string) string {
	s, _, _ = strings.Cut(s, separator)
	return s
}

// withoutParameters drops ;… from each segment.
func withoutParameters(path string) string {
	if !strings.Contains(path, ";") {
		return path
	}
	segments := strings.Split(path, "/")
	for i, s := range segments {
		segments[i] = before(s, ";")
	}
	return strings.Join(segments, "/")
}

// beginsLikeHost reports whether a path begins with two slashes. Browsers, and the URL class of Node, take what
// follows for a host.
func beginsLikeHost(path string) bool {
	return strings.HasPrefix(path, "//") || strings.HasPrefix(path, `/\`)
}

// withoutHost returns what they take for the path.
func withoutHost(path string) string {
	if !beginsLikeHost(path) {
		return path
	}
	rest := strings.TrimLeft(path, `/\`)
	if i := strings.IndexAny(rest, `/\`); i >= 0 {
		return "/" + rest[i+1:]
	}
	return "/"
}

func unescape(s string) string {
	if decoded, err := url.PathUnescape(s); err == nil {
		return decoded
	}
	return s // net/http has refused the request
}

// fold returns the same for all segments that differ only by case, or by blanks at their ends.
func fold(segment string) string {
	if isVisibleASCII(segment) {
		return strings.ToLower(segment)
	}
	return strings.Map(func(r rune) rune { return unicode.ToLower(unicode.ToUpper(r)) }, trimBlanks(segment))
}

func isVisibleASCII(s string) bool {
	for _, c := range []byte(s) {
		if c <= ' ' || c > '~' {
			return false
		}
	}
	return true
}

func trimBlanks(s string) string { return strings.TrimFunc(s, isBlank) }

func isBlank(r rune) bool {
	return unicode.IsSpace(r) || unicode.IsControl(r) || r == '\ufeff' || r == utf8.RuneError
}
