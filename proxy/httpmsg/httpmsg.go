// Package httpmsg says what the header of a request or a response means for a proxy: which fields are hop-by-hop,
// whether a request may be repeated, and whether a body may be buffered.
//
// It has no state, and knows no service or route. It expects names in the canonical spelling of net/http.
//
// It also reads affinity keys and raw URLs, and names the headers of directories and of the POP's own requests.
package httpmsg

import (
	"net/http"
	"slices"
	"strings"
)

// MaxHeaderBytes limits the header of a request, with its first line. docs/reference/http.md states it.
const MaxHeaderBytes = 32 << 10

// hopByHop are the headers that are about one connection, besides those that Connection names (RFC 9110, 7.6.1).
var hopByHop = []string{"Connection", "Keep-Alive", "Proxy-Authenticate", "Proxy-Authorization", "Proxy-Connection", "Te", "Trailer", "Transfer-Encoding", "Upgrade"}

// RemoveHopByHop removes the headers that are about one connection.
func RemoveHopByHop(h http.Header) {
	if listed := h["Connection"]; len(listed) != 1 || listed[0] != "keep-alive" { // the usual value names a header of hopByHop
		for _, name := range ListItems(h, "Connection") {
			h.Del(name)
		}
	}
	for _, name := range hopByHop {
		delete(h, name)
	}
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

// ListItems returns the items of a header that is a list.
func ListItems(h http.Header, name string) []string {
	if h[name] == nil {
		return nil
	}
	items := strings.Split(strings.Join(h[name], ","), ",")
	for i := range items {
		items[i] = strings.TrimSpace(items[i])
	}
	return items
}

// HasItem reports whether a header that is a list has an item, in any case.
func HasItem(h http.Header, name, item string) bool {
	return slices.ContainsFunc(ListItems(h, name), func(s string) bool { return strings.EqualFold(s, item) })
}
