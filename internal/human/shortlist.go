package human

import (
	"fmt"
	"strings"
)

// List returns at most limit items with commas between them, and the number of the others.
func List[T any](items []T, limit int) string {
	var words []string
	for _, item := range items[:min(len(items), limit)] {
		words = append(words, fmt.Sprint(item))
	}
	text := strings.Join(words, ", ")
	if len(items) > limit {
		text += " " + More(len(items)-limit, "")
	}
	return text
}

// CutList returns at most limit lines, and a further one that counts the others. It does not change lines.
func CutList(lines []string, limit int, noun string) []string {
	if len(lines) <= limit {
		return lines
	}
	return append(lines[:limit:limit], More(len(lines)-limit, noun))
}

// More returns the end of a list that lacks n items, as in "and 3 more rows". The noun may be empty.
func More(n int, noun string) string {
	return strings.TrimSpace(fmt.Sprintf("and %d more %s", n, noun))
}
