package routes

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
	for i, s := range segments {
		segments[i] = unescape(s)
	}
	return segments
}

// rewrites are the changes that some apps, or servers in front of them, make to an escaped path.
var rewrites = []func(string) string{
	decoder("%2F"), decoder("%5C"), decoder("%3B"),
	strings.NewReplacer(`\`, "/").Replace,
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

// Limits of the forms of one path. docs/reference/routes.md states them.
const (
	maxForms     = 128
	maxFormBytes = 128 << 10
)

// appendForms appends all that the rewrites can make of the paths in a list. It returns nil if that exceeds a limit.
func appendForms(forms []string) []string {
	for i, size := 0, 0; i < len(forms); i++ {
		if size += len(forms[i]); size > maxFormBytes || i == maxForms {
			return nil
		}
		if !strings.ContainsAny(forms[i], `%\;#`) && !beginsLikeHost(forms[i]) {
			continue
		}
		for _, rewrite := range rewrites {
			if form := rewrite(forms[i]); !slices.Contains(forms, form) {
				forms = append(forms, form)
			}
		}
	}
	return forms
}

// looseReading is plainReading with merged slashes and folded segments.
func looseReading(path string) []string {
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
	return strings.Map(func(r rune) rune { return unicode.ToLower(unicode.ToUpper(r)) }, trimBlanks(segment))
}

func trimBlanks(s string) string {
	return strings.TrimFunc(s, func(r rune) bool {
		return unicode.IsSpace(r) || unicode.IsControl(r) || r == '\ufeff' || r == utf8.RuneError
	})
}
