package human

import (
	"iter"
	"strings"
)

// maxLength is the length of the longest name that can be a typing error. Longer ones are slow to compare.
const maxLength = 64

// EditLimit returns the largest EditDistance from a name that still counts as near: a wrong guess is worse than none.
func EditLimit(name string) int { return min(3, (len(name)+2)/4) }

// Nearest returns the first of the other names that are nearest to name in any letter case, or "" if none is near.
func Nearest(name string, others iter.Seq[string]) (best string) {
	typed := strings.ToLower(strings.TrimSpace(name))
	least := EditLimit(typed)
	for other := range others {
		if other == name || other == "" || len(typed) > maxLength || max(len(other)-len(typed), len(typed)-len(other)) > least+1 {
			continue
		}
		if d := EditDistance(typed, strings.ToLower(strings.TrimSpace(other))); d < least || d == least && (best == "" || other < best) {
			best, least = other, d
		}
	}
	return best
}

// DidYouMean returns the end of a sentence that suggests a name, or "" for no name.
func DidYouMean(name string) string {
	if name == "" {
		return ""
	}
	return "; did you mean " + name + "?"
}

// EditDistance returns the number of edits that turn a into b. An edit inserts, deletes or replaces a byte, or swaps it
// with its neighbour (optimal string alignment; Boytsov 2011, "Indexing methods for approximate dictionary searching").
func EditDistance(a, b string) int {
	d := make([][]int, len(a)+1)
	for i := range d {
		d[i] = make([]int, len(b)+1)
		d[i][0] = i
	}
	for j := range d[0] {
		d[0][j] = j
	}
	for i := 1; i <= len(a); i++ {
		for j := 1; j <= len(b); j++ {
			replace := d[i-1][j-1]
			if a[i-1] != b[j-1] {
				replace++
			}
			d[i][j] = min(d[i-1][j]+1, d[i][j-1]+1, replace)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				d[i][j] = min(d[i][j], d[i-2][j-2]+1)
			}
		}
	}
	return d[len(a)][len(b)]
}
