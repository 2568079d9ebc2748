package cache

import (
	"net/http"
	"strconv"
	"strings"
)

// Understands reports whether an entry can answer the range and the conditions of a request. If-Match and
// If-Unmodified-Since are only for the app (RFC 9111, 4.3.2), and so are extensions such as WebDAV's If.
func Understands(r *http.Request) bool {
	for name, values := range r.Header {
		switch {
		case name == "If-None-Match", name == "If-Modified-Since", name == "If-Range":
		case name == "If", strings.HasPrefix(name, "If-"):
			return false
		case name == "Range" && (r.Method != http.MethodGet || !isByteRanges(strings.Join(values, ","))):
			return false
		}
	}
	return true
}

// isByteRanges reports whether a value of Range is a list of valid ranges of bytes (RFC 9110, 14.1).
func isByteRanges(value string) bool {
	list, valid := strings.CutPrefix(value, "bytes=")
	for item := range strings.SplitSeq(list, ",") {
		from, to, hasDash := strings.Cut(strings.TrimSpace(item), "-")
		first, badFirst := strconv.ParseUint(from, 10, 63)
		last, badLast := strconv.ParseUint(to, 10, 63)
		isSpan := badFirst == nil && (to == "" || badLast == nil && first <= last)
		isSuffix := from == "" && badLast == nil && last > 0
		valid = valid && hasDash && (isSpan || isSuffix)
	}
	return valid
}
