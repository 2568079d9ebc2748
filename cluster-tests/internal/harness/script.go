package harness

import (
	"fmt"
	"strings"
	"unicode"
)

// Step is one line of a scenario. Its first word is the action.
type Step struct {
	line  int
	Words []string
}

// String returns the step as a line of a scenario.
func (s Step) String() string {
	var b strings.Builder
	for i, w := range s.Words {
		if i > 0 {
			b.WriteByte(' ')
		}
		if w == "" || strings.ContainsFunc(w, func(r rune) bool { return unicode.IsSpace(r) || r == '\'' || r == '#' }) {
			w = "'" + strings.ReplaceAll(w, "'", "''") + "'"
		}
		b.WriteString(w)
	}
	return b.String()
}

// ParseScript parses a scenario, one step a line. Blanks separate words. A word with blanks
// is in 'quotes', and two quotes in it stand for one. A comment starts with #.
func ParseScript(text string) ([]Step, error) {
	var steps []Step
	n := 0
	for line := range strings.Lines(text) {
		n++
		words, err := splitWords(line)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", n, err)
		}
		if len(words) > 0 {
			steps = append(steps, Step{n, words})
		}
	}
	return steps, nil
}

func splitWords(line string) (words []string, err error) {
	var word strings.Builder
	inWord, quoted := false, false
	rest := []rune(line)
	for i := 0; i < len(rest); i++ {
		r := rest[i]
		switch {
		case r == '\'' && quoted && i+1 < len(rest) && rest[i+1] == '\'':
			word.WriteRune(r)
			i++
		case r == '\'':
			quoted, inWord = !quoted, true
		case quoted:
			word.WriteRune(r)
		case r == '#' || unicode.IsSpace(r):
			if inWord {
				words = append(words, word.String())
				word.Reset()
				inWord = false
			}
			if r == '#' {
				return words, nil
			}
		default:
			word.WriteRune(r)
			inWord = true
		}
	}
	if quoted {
		return nil, fmt.Errorf("a quote is not closed: %s", strings.TrimSpace(line))
	}
	if inWord {
		words = append(words, word.String())
	}
	return words, nil
}
