package sqlite

import (
	"fmt"
	"slices"
	"strings"
)

// token is a word, a quoted text or a symbol in a statement.
type token struct{ start, end int }

// tokenize splits a statement into tokens as SQLite does, as far as it matters for finding
// the end of the statement. open is the quote that is not closed, or "".
func tokenize(s string) (tokens []token, open string) {
	for i := 0; i < len(s); {
		c := s[i]
		start := i
		switch {
		case c == ' ' || '\t' <= c && c <= '\r':
			i++
			continue
		case strings.HasPrefix(s[i:], "--"):
			i = indexAfter(s, i, "\n")
			continue
		case strings.HasPrefix(s[i:], "/*") && len(s) > i+2:
			i = indexAfter(s, i+2, "*/") // SQLite accepts an unclosed comment at the end
			continue
		case c == '\'' || c == '"' || c == '`':
			if i = quoteEnd(s, i, c); i < 0 {
				return tokens, string(c)
			}
		case c == '[':
			n := strings.IndexByte(s[i:], ']')
			if n < 0 {
				return tokens, "["
			}
			i += n + 1
		case isWordChar(c):
			for i < len(s) && (isWordChar(s[i]) || s[i] == '$') {
				i++
			}
		default:
			i++
		}
		tokens = append(tokens, token{start, i})
	}
	return tokens, ""
}

func indexAfter(s string, from int, end string) int {
	n := strings.Index(s[from:], end)
	if n < 0 {
		return len(s)
	}
	return from + n + len(end)
}

// quoteEnd returns the index after the quoted text that starts at i, or -1 if it does not
// end. Two quotes inside the text stand for one.
func quoteEnd(s string, i int, quote byte) int {
	for i++; i < len(s); i++ {
		if s[i] != quote {
			continue
		}
		if i+1 == len(s) || s[i+1] != quote {
			return i + 1
		}
		i++
	}
	return -1
}

func isWordChar(c byte) bool {
	return c == '_' || c >= 0x80 || '0' <= c && c <= '9' || 'a' <= c|0x20 && c|0x20 <= 'z'
}

// queryKeywords are the first words of statements that can be read-only.
var queryKeywords = []string{"SELECT", "WITH", "VALUES", "EXPLAIN", "PRAGMA"}

// parseQuery returns the statement in s without its semicolon and what follows. The drivers
// would treat even a comment there as another statement, and return its empty answer. It
// returns an error if s is not a single statement that can be read-only. The authorizer
// decides in the end, but these errors are clearer.
func parseQuery(s string) (statement string, err error) {
	if len(s) > maxQuery {
		return "", fmt.Errorf("%w: the statement is %d bytes long, at most %d are allowed", ErrRefused, len(s), maxQuery)
	}
	if strings.ContainsRune(s, 0) {
		return "", fmt.Errorf("%w: the statement contains a NUL character", ErrRefused)
	}
	tokens, open := tokenize(s)
	if open != "" {
		return "", fmt.Errorf("%w: a %s is not closed in the query", ErrStatement, open)
	}
	statement = s
	var words []string
	for _, t := range tokens {
		switch text := s[t.start:t.end]; {
		case text == ";":
			statement = s[:min(len(statement), t.start)]
		case len(statement) < len(s):
			return "", fmt.Errorf("%w: the query has more than one statement", ErrRefused)
		case text == "?" || text == "@" || text == "$" || text == ":":
			return "", fmt.Errorf("%w: %s is a placeholder without a value: write the value itself in the query", ErrStatement, text)
		case len(words) < 4:
			words = append(words, strings.ToUpper(text))
		}
	}
	if len(words) == 0 {
		return "", fmt.Errorf("%w: the statement is empty: give a query such as SELECT * FROM backends", ErrStatement)
	}
	if words[0] == "EXPLAIN" {
		words = words[1:]
		if len(words) > 1 && words[0] == "QUERY" && words[1] == "PLAN" {
			words = words[2:]
		}
		if len(words) > 0 && words[0] == "EXPLAIN" {
			return statement, nil // SQLite reports the error
		}
	}
	if len(words) > 0 && !slices.Contains(queryKeywords, words[0]) {
		return "", fmt.Errorf("%w: %s: queries are read-only and must begin with one of %s", ErrRefused, clip(words[0]), strings.Join(queryKeywords, ", "))
	}
	return statement, nil
}
