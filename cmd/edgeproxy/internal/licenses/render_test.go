package licenses_test

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const introduction = `Licences and notices of edgeproxy

This list covers all released builds; each build contains most of these parts.
A label such as [Text MIT-...] stands for the text with that label at the end.
Texts that differ only in layout or punctuation have one label.
`

var divider = "\n" + strings.Repeat("=", 80) + "\n"

// commonTexts find the passages that many files repeat. All else in a file, such as its copyright lines, stays in place.
var commonTexts = []struct {
	name    string
	pattern *regexp.Regexp
}{
	{"Apache-2.0", passage(`Apache License Version 2\.0 January 2004 .*? accepting any such warranty or additional liability\.`)},
	{"Apache-header", passage(`Licensed under the Apache License .*? limitations under the License\.`)},
	{"BSD", passage(`Redistribution and use in source .*? SUCH DAMAGE\.`)},
	{"Go-patents", passage(`Additional IP Rights Grant .*? such litigation is filed\.`)},
	{"LGPL-2.1", passage(`GNU LESSER GENERAL PUBLIC LICENSE Version 2\.1 .*? all there is to it!`)},
	{"MIT", passage(`Permission is hereby granted free of charge .*? DEALINGS IN THE SOFTWARE\.`)},
	{"MPL-2.0", passage(`Mozilla Public License [Vv]ersion 2\.0 .*? as defined by the Mozilla Public License v 2\.0\.`)},
}

var (
	// apacheForm matches the instructions that follow the Apache License's terms, and their form unless it is filled in.
	apacheForm = passage(`\s*END OF TERMS AND CONDITIONS( APPENDIX How to apply .*? third-party archives\.` +
		`( Copyright yyyy name of copyright owner Text Apache-header-\w+\])?)?`)
	trailingSpace = regexp.MustCompile(`(?m)[ \t\r]+$`)
	word          = regexp.MustCompile(`[\pL\pN]{2,}`) // not the "a" or "1" that marks an item of a list
)

// passage compiles a pattern in which a space stands for any white space and punctuation.
func passage(pattern string) *regexp.Regexp {
	return regexp.MustCompile("(?s)" + strings.ReplaceAll(pattern, " ", `\W+`))
}

// sharedTexts has the common passages by their labels.
type sharedTexts map[string]string

// add stores a passage, and returns its label. Of those with the same words it keeps the longest, as some lack list marks.
// The label depends only on those words, so a new module changes no other entry.
func (s sharedTexts) add(name, text string) string {
	sum := sha256.Sum256([]byte(strings.Join(word.FindAllString(strings.ToLower(text), -1), " ")))
	label := fmt.Sprintf("[Text %s-%x]", name, sum[:3])
	if len(text) > len(s[label]) {
		s[label] = text
	}
	return label
}

// quote returns a file under its name, with labels in the place of common passages.
func (s sharedTexts) quote(file, text string) string {
	text = trailingSpace.ReplaceAllString(text, "")
	for _, common := range commonTexts {
		text = common.pattern.ReplaceAllStringFunc(text, func(found string) string { return s.add(common.name, found) })
	}
	return fmt.Sprintf("\n--- %s ---\n%s\n", file, strings.TrimSpace(apacheForm.ReplaceAllString(text, "")))
}

func (c component) heading() string { return divider + c.name + "\nSource: " + c.source + "\n" }

// render returns the content of all.txt.
func render(t *testing.T, components []component) string {
	parts, shared := []string{introduction}, sharedTexts{}
	for _, c := range components {
		parts = append(parts, c.heading())
		for _, file := range c.files {
			parts = append(parts, shared.quote(file, c.read(t, file)))
		}
	}
	for _, label := range slices.Sorted(maps.Keys(shared)) {
		parts = append(parts, divider+label+"\n\n"+shared[label]+"\n")
	}
	return strings.Join(parts, "")
}
