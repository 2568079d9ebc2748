package effects

import "strings"

// conditional has each phrase that says that a change was made, and its form for a preview.
// Of two phrases that begin alike, the longer one comes first.
// A sentence about a mistake in the rows is true in a preview too.
var conditional = strings.NewReplacer(
	" loses its own login, and is now open ", " would lose its own login, and be open ",
	"no listener serves ", "no listener would serve ",
	" is now open ", " would be open ",
	" are served now", " would be served",
	" are not served", " would not be served",
	" still fail at ", " would still fail at ",
	" is not served ", " would not be served ",
	" are refused now", " would be refused",
	" is in maintenance", " would be in maintenance",
	" no longer reach ", " would no longer reach ",
	" no longer gets ", " would no longer get ",
	" no longer apply ", " would no longer apply ",
	" now allows ", " would allow ",
	" now denies ", " would deny ",
	" now refuses ", " would refuse ",
	" now answers ", " would answer ",
	" now takes ", " would take ",
	" now has ", " would have ",
	" can now send ", " could send ",
	" has no rate limit now", " would have no rate limit",
	" has another password", " would have another password",
	" refuses these clients", " would refuse these clients",
	" changes from --mode ", " would change from --mode ",
	" loses ", " would lose ",
	" is gone", " would be gone",
)

// AsPreview returns the report for a change that was not written: "would be open" instead of "is now open".
func (r Report) AsPreview() (preview Report) {
	for _, text := range r.Warnings {
		preview.Warnings = append(preview.Warnings, conditional.Replace(text))
	}
	for _, text := range r.Notes {
		preview.Notes = append(preview.Notes, conditional.Replace(text))
	}
	return preview
}
