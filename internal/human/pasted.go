package human

import (
	"encoding/binary"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// CleanSecret returns text without surrounding white space, typographic quotes and invisible characters such as a
// byte order mark, and with a hyphen for each typographic dash. It decodes UTF-16 that has a byte order mark.
func CleanSecret(text string) string { return WithDash(text, "-") }

// WithDash is like CleanSecret, but replaces each typographic dash by dash. Some editors make one dash of "--".
func WithDash(text, dash string) string {
	var b strings.Builder
	for _, r := range decode(text) {
		switch {
		case r > unicode.MaxASCII && unicode.Is(unicode.Dash, r):
			b.WriteString(dash)
		case !unicode.In(r, unicode.Cf, unicode.Pi, unicode.Pf) && r != '„':
			b.WriteRune(r)
		}
	}
	return strings.TrimSpace(b.String())
}

// DecodeFile returns a text file in UTF-8, with plain spaces for the no-break spaces that web pages put into indentation,
// after colons and at the ends of lines. It decodes UTF-16 that has a byte order mark. Invalid bytes become U+FFFD.
func DecodeFile(text string) string {
	if !utf8.ValidString(text) { // UTF-16 with its mark is not valid
		text = string(decode(text))
	}
	if !strings.Contains(text, "\u00a0") {
		return text
	}
	layout := regexp.MustCompile(`(?m)(^|[:-])[ \x{a0}]+|[ \x{a0}]+\r?$`)
	return layout.ReplaceAllStringFunc(text, strings.NewReplacer("\u00a0", " ").Replace)
}

// decode returns the characters of UTF-16 with a byte order mark, or else of UTF-8.
func decode(text string) []rune {
	var order binary.ByteOrder
	switch {
	case strings.HasPrefix(text, "\xff\xfe"):
		order = binary.LittleEndian
	case strings.HasPrefix(text, "\xfe\xff"):
		order = binary.BigEndian
	default:
		return []rune(text)
	}
	units := make([]uint16, len(text)/2)
	for i := range units {
		units[i] = order.Uint16([]byte(text[2*i : 2*i+2]))
	}
	return utf16.Decode(units)
}
