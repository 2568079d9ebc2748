package htaccess

import (
	"iter"
	"strings"
)

const spaces = " \t\r\n\f\v"

// lines returns the lines that are neither empty nor comments, by their number. It joins those that end in a backslash.
func lines(text string) iter.Seq2[int, string] {
	const byteOrderMark = "\ufeff"
	all := strings.Split(strings.TrimPrefix(strings.ReplaceAll(text, "\r\n", "\n"), byteOrderMark), "\n")
	return func(yield func(int, string) bool) {
		for first, last := 0, 0; first < len(all); first = last + 1 {
			for last = first; last < len(all)-1 && strings.HasSuffix(all[last], `\`); {
				last++
			}
			joined := strings.ReplaceAll(strings.Join(all[first:last+1], "\n"), "\\\n", "")
			if line := strings.Trim(joined, spaces); line != "" && line[0] != '#' && !yield(first+1, line) {
				return
			}
		}
	}
}

// words splits a line at the spaces outside of quotes.
func words(line string) (all []string) {
	for line = strings.TrimLeft(line, spaces); line != ""; line = strings.TrimLeft(line, spaces) {
		var word string
		word, line = cutWord(line)
		all = append(all, word)
	}
	return all
}

// cutWord returns the first word of a line. A backslash escapes only itself and the word's quote.
func cutWord(line string) (word, rest string) {
	ends, escaped := spaces, `\`
	if quote := line[:1]; quote == `"` || quote == "'" {
		ends, escaped, line = quote, escaped+quote, line[1:]
	}
	var b strings.Builder
	for i := 0; i < len(line); i++ {
		if strings.IndexByte(ends, line[i]) >= 0 {
			return b.String(), line[i+1:]
		}
		if line[i] == '\\' && i+1 < len(line) && strings.IndexByte(escaped, line[i+1]) >= 0 {
			i++
		}
		b.WriteByte(line[i])
	}
	return b.String(), ""
}
