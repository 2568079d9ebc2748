package requestlog

import "strings"

const (
	anyID       = ":id"
	minIDLength = 8 // of an ID that is no number
	digits      = "0123456789"
)

// foldPath replaces each ID in a path by anyID, and keeps the ending of a file: /notes/7.json becomes /notes/:id.json.
func foldPath(path string) string {
	if !strings.ContainsAny(path, digits) {
		return path
	}
	segments := strings.Split(path, "/")
	for i, segment := range segments {
		if name, _, _ := strings.Cut(segment, "."); isID(name) {
			segments[i] = anyID + segment[len(name):]
		}
	}
	return strings.Join(segments, "/")
}

// isID reports whether a name is a number, or long and with a digit. The digits of an escape such as %C3 belong to a word.
func isID(name string) bool {
	isNumber := strings.Trim(name, digits) == ""
	isLong := len(name) >= minIDLength && !strings.Contains(name, "%")
	return strings.ContainsAny(name, digits) && (isNumber || isLong)
}

// keyOf returns the key of the sum to which a value of the parameter "by" belongs.
func (q *Query) keyOf(value string) string {
	if q.fold {
		return foldPath(value)
	}
	return value
}

// matchesPath also takes the folded paths that a result shows.
func (q *Query) matchesPath(path string) bool {
	return strings.HasPrefix(path, q.path) || strings.Contains(q.path, anyID) && strings.HasPrefix(foldPath(path), q.path)
}
