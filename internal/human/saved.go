package human

import (
	"fmt"
	"regexp"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// DecodeFile returns a text file in UTF-8, without its byte order mark. It decodes UTF-16 that has one. Invalid bytes become U+FFFD.
func DecodeFile(file string) string {
	text, _, _ := transform.String(unicode.BOMOverride(transform.Nop), file) // it has no errors
	return strings.ToValidUTF8(text, "\ufffd")
}

// typographic matches the dashes and quotes that editors make of those of ASCII, and invisible characters.
var typographic = regexp.MustCompile(`[\x{2010}-\x{201f}\x{2212}\p{Pi}\p{Pf}\p{Cf}]`)

// ReadSecret returns a key, a token or a URL without the white space around it. text may be the content of a file.
// The error names the first character that an editor has put in, such as a typographic dash, but not the secret.
func ReadSecret(text string) (string, error) {
	text = strings.TrimSpace(DecodeFile(text))
	if found := typographic.FindString(text); found != "" {
		return "", fmt.Errorf("has the character %#U from an editor or a web page (copy it again as plain text)", []rune(found)[0])
	}
	return text, nil
}
