package httproute

import (
	"fmt"
	"slices"
	"strings"
)

// A route can have several values for one header. They are one setting: a change or a longer path replaces them all.

// headerOf reads "Name: value", "+Name: value", "-Name" or Off.
func headerOf(text string) Header {
	if text == Off {
		return Header{off: true}
	}
	text, adds := strings.CutPrefix(text, "+")
	_, value, _ := strings.Cut(text, ": ")
	name := nameIn(text)
	return Header{Name: name, Value: value, Adds: adds, off: value == Off && name != "X-Dns-Prefetch-Control"} // for that one, off is a value
}

func (h Header) hasValue() bool { return h.Value != "" && !h.off }

// headersOf returns the headers of a setting in the order in which they act. The values of a request header
// become one line, since many apps read only one. So do those of Cache-Control, which are judged together.
func headersOf(values []string, ofRequest bool) []Header {
	var set, added []Header
	for _, text := range values {
		h, last := headerOf(text), len(set)-1
		repeats := last >= 0 && set[last].Name == h.Name
		switch {
		case repeats && h.Name == "Cookie":
			set[last].Value += "; " + h.Value
		case repeats && (ofRequest || h.Name == "Cache-Control"):
			set[last].Value += ", " + h.Value
		case repeats || h.Adds:
			h.Adds = true
			added = append(added, h)
		default:
			set = append(set, h)
		}
	}
	return append(set, added...)
}

// lostHeaders returns a sentence for each header with which a route newly replaces one that apps rely on.
func lostHeaders(old, now Route) (sentences []string) {
	for _, name := range []string{"Content-Security-Policy", "Link", "Set-Cookie"} {
		sets := func(text string) bool { return strings.HasPrefix(text, name+":") && headerOf(text).hasValue() }
		isNew := func(text string) bool { return sets(text) && !slices.Contains(old.Settings["response_header"], text) }
		if slices.ContainsFunc(now.Settings["response_header"], isNew) {
			sentences = append(sentences, fmt.Sprintf("route %s replaces %s, so the app's own is lost; to keep it, write '+%[2]s: ...'", now.Pattern, name))
		}
	}
	return sentences
}
