package mesh

import (
	"net/url"
	"strings"
)

// InURL returns the key in the query or the path of a URL, or "".
func (s KeySource) InURL(u *url.URL) string {
	switch s.Kind {
	case KeyQuery:
		return parameter(u.RawQuery, s.Name)
	case KeyPath:
		return decodedSegment(u, s.Segment)
	}
	return ""
}

// parameter returns the decoded value of a query's first parameter with this name. One ID can come in two spellings.
func parameter(query, name string) string {
	for pair := range strings.SplitSeq(query, "&") {
		if own, value, _ := strings.Cut(pair, "="); unescape(own) == name {
			return unescape(value)
		}
	}
	return ""
}

func unescape(text string) string {
	if plain, err := url.QueryUnescape(text); err == nil {
		return plain
	}
	return text
}

// decodedSegment splits the path as the client has sent it, so that an encoded slash is a part of its segment.
func decodedSegment(u *url.URL, number int) string {
	if u.RawPath == "" { // so it has no encoded slash
		return segment(u.Path, number)
	}
	plain, _ := url.PathUnescape(segment(u.RawPath, number)) // package url has checked the escapes
	return plain
}

// segment returns a segment of a path. The first has the number 1, and empty ones do not count.
func segment(path string, number int) string {
	for part := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' }) {
		if number--; number == 0 {
			return part
		}
	}
	return ""
}
