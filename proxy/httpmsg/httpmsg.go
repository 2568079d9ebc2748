// Package httpmsg says what the header of a request or a response means for a proxy: which fields are hop-by-hop,
// whether a request may be repeated, and whether a body may be buffered.
//
// It has no state, and knows no service or route. It expects names in the canonical spelling of net/http.
//
// It also reads affinity keys and raw URLs, and names the headers of directories and of the POP's own requests.
package httpmsg

import (
	"iter"
	"maps"
	"net/http"
	"slices"
	"strings"
)

// MaxHeaderBytes limits the header of a request, with its first line. docs/reference/http.md states it.
const MaxHeaderBytes = 32 << 10

// IsHopByHop reports whether a header is about one connection even if Connection does not name it (RFC 9110, 7.6.1).
func IsHopByHop(name string) bool {
	switch name {
	case "Connection", "Keep-Alive", "Proxy-Authenticate", "Proxy-Authorization", "Proxy-Connection", "Te", "Trailer", "Transfer-Encoding", "Upgrade":
		return true
	}
	return false
}

// RemoveListed removes the headers that Connection names. The caller must also drop those for which IsHopByHop holds.
func RemoveListed(h http.Header) {
	for name := range Items(h, "Connection") {
		if name != "keep-alive" { // the usual value; IsHopByHop covers it, and Del would allocate
			h.Del(name)
		}
	}
}

// RemoveHopByHop removes the headers that are about one connection.
func RemoveHopByHop(h http.Header) {
	RemoveListed(h)
	maps.DeleteFunc(h, func(name string, _ []string) bool { return IsHopByHop(name) })
}

// First is h.Get for a canonical name, which saves the check of its spelling.
func First(h http.Header, name string) string {
	if values := h[name]; len(values) > 0 {
		return values[0]
	}
	return ""
}

// RespellWebSocket gives the headers of a WebSocket's handshake the spelling of RFC 6455, which net/http has
// changed. Some servers and clients know no other.
func RespellWebSocket(h http.Header) {
	for name, values := range h {
		if rest, ok := strings.CutPrefix(name, "Sec-Websocket-"); ok {
			delete(h, name)
			h["Sec-WebSocket-"+rest] = values
		}
	}
}

// Items yields the items of a header that is a list.
func Items(h http.Header, name string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, line := range h[name] {
			for item := range strings.SplitSeq(line, ",") {
				if !yield(strings.TrimSpace(item)) {
					return
				}
			}
		}
	}
}

// ListItems returns Items as a slice.
func ListItems(h http.Header, name string) []string { return slices.Collect(Items(h, name)) }

// HasItem reports whether a header that is a list has an item, in any case.
func HasItem(h http.Header, name, item string) bool {
	for s := range Items(h, name) {
		if strings.EqualFold(s, item) {
			return true
		}
	}
	return false
}
