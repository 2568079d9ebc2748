package human

import (
	"iter"
	"strings"

	"github.com/hbollon/go-edlib"
)

// maxLength is the length of the longest name that can be a typing error. Longer ones are slow to compare.
const maxLength = 64

// EditLimit returns the largest number of edits that still counts as near a name: a wrong guess is worse than none.
// An edit inserts, deletes or replaces a character, or swaps it with its neighbour.
func EditLimit(name string) int { return min(3, (len(name)+2)/4) }

// Nearest returns the first of the other names that are nearest to name in any letter case, or "" if none is near.
func Nearest(name string, others iter.Seq[string]) (best string) {
	typed := strings.ToLower(strings.TrimSpace(name))
	least := EditLimit(typed)
	for other := range others {
		if other == name || other == "" || len(typed) > maxLength || max(len(other)-len(typed), len(typed)-len(other)) > least+1 {
			continue
		}
		if d := edlib.OSADamerauLevenshteinDistance(typed, strings.ToLower(strings.TrimSpace(other))); d < least || d == least && (best == "" || other < best) {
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
