package routes

import (
	"net/url"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Apps differ in how they read a path. The plain reading only decodes each segment. The loose one also does all
// that some app does: it takes %2F and \ for a slash, drops ;… and blanks, merges slashes and ignores case. A path
// is safe to pass on if its readings match the same routes.

// plainReading returns the decoded segments of an escaped path. The last one is "" if it ends with a slash.
func plainReading(path string) []string {
	segments := strings.Split(path[1:], "/")
	for i, s := range segments {
		segments[i] = unescape(s)
	}
	return segments
}

// mergedReading is plainReading with merged slashes. The loose reading does not cover it: Rails takes a%2Fb in
// //login.a%2Fb for an ending.
func mergedReading(path string) []string {
	all := plainReading(path)
	last := all[len(all)-1]
	return append(slices.DeleteFunc(all[:len(all)-1], func(s string) bool { return s == "" }), last)
}

// looseReading is plainReading for the most tolerant app. It returns false if the result would depend on the order
// of its steps, or if the path has a dot segment or a fragment.
func looseReading(path string) (segments []string, ok bool) {
	decoded := strings.ReplaceAll(unescape(path), `\`, "/")
	hidesSlash := strings.Count(decoded, "/") != strings.Count(path, "/")
	if hidesSlash && strings.Contains(decoded, ";") || strings.Contains(path, "#") || strings.Contains(decoded, "\x00") {
		return nil, false
	}
	all := strings.Split(decoded[1:], "/")
	segments = all[:0]
	for i, s := range all {
		s, _, _ = strings.Cut(s, ";")
		if s = fold(s); s != "" || i == len(all)-1 {
			segments = append(segments, s)
		}
	}
	return segments, !slices.Contains(segments, ".") && !slices.Contains(segments, "..")
}

// beginsLikeHost reports whether a path begins with two slashes. Browsers, and the URL class of Node, take what
// follows for a host.
func beginsLikeHost(path string) bool {
	return strings.HasPrefix(path, "//") || strings.HasPrefix(path, `/\`)
}

// withoutHost returns what they take for the path then.
func withoutHost(path string) string {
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
