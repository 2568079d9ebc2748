// Package shellword quotes values for commands that people copy from a message into a shell.
// Names and paths may come from other machines.
package shellword

import (
	"strings"
	"unicode"
)

// Quote returns text as one word of a POSIX shell. Text that means the same without quotes stays as
// it is.
func Quote(text string) string {
	special := func(r rune) bool {
		return !strings.ContainsRune("-_.:/@", r) && !unicode.IsLetter(r) && !unicode.IsDigit(r)
	}
	if text != "" && !strings.ContainsFunc(text, special) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
