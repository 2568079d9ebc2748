package cache

import (
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
)

// formOf returns the values of the headers in vary, as one text. Requests with the same text get the same answer.
func formOf(vary []string, request http.Header) string {
	var form []byte
	for _, name := range vary {
		for _, spelling := range spellingsOf(name, request) {
			values := request[spelling]
			if spelling == "Accept-Encoding" {
				values = codings(values)
			}
			form = append(append(form, spelling...), '\n') // no header has a line break
			for _, value := range values {
				form = append(append(append(form, ':'), value...), '\n')
			}
		}
	}
	return string(form)
}

// spellingsOf returns the sorted names of the headers that an app may take for the one with this name.
func spellingsOf(name string, h http.Header) (found []string) {
	for other := range h {
		if httpmsg.SameName(name, other) {
			found = append(found, other)
		}
	}
	slices.Sort(found)
	return found
}

// codings reduces Accept-Encoding to the sorted formats that it allows and forbids.
func codings(lines []string) (all []string) {
	for item := range strings.SplitSeq(strings.ToLower(strings.Join(lines, ",")), ",") {
		coding, weight, hasWeight := strings.Cut(item, ";")
		coding = strings.TrimSpace(coding)
		if q, err := strconv.ParseFloat(strings.TrimPrefix(strings.TrimSpace(weight), "q="), 32); hasWeight && (err != nil || q <= 0) {
			coding += ";q=0"
		}
		all = append(all, coding)
	}
	slices.Sort(all)
	return slices.Compact(all)
}
