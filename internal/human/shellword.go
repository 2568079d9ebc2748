package human

import (
	"strings"
	"unicode"
)

// This file quotes values for commands that people copy from a message into a shell.
// Names and paths may come from other machines.

// ShellQuote returns text as one word of a POSIX shell. Text that means the same without quotes stays as
// it is.
func ShellQuote(text string) string {
	special := func(r rune) bool {
		return !strings.ContainsRune("-_.:/@", r) && !unicode.IsLetter(r) && !unicode.IsDigit(r)
	}
	if text != "" && !strings.ContainsFunc(text, special) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
