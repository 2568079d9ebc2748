package httpmsg

import (
	"net/http"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// KeyOfRequest returns the affinity key of a request, or "". Of several, the first counts. The name of a header must be canonical.
func KeyOfRequest(r *http.Request, source mesh.KeySource) string {
	switch source.Kind {
	case mesh.KeyHeader:
		if source.Name == "Host" {
			return strings.ToLower(r.Host)
		}
		return first(r.Header[source.Name])
	case mesh.KeyCookie:
		value, _ := cookieValue(r.Header, source.Name)
		return value
	}
	return source.InURL(r.URL)
}

// KeyOfResponse returns the affinity key that a response gives to its client, or "".
func KeyOfResponse(h http.Header, source mesh.KeySource) (key string) {
	switch source.Kind {
	case mesh.KeyHeader:
		return first(h[source.Name])
	case mesh.KeyCookie:
		for _, line := range h["Set-Cookie"] { // a browser keeps the last
			pair, attributes, _ := strings.Cut(line, ";")
			if value, ok := valueOf(pair, source.Name); ok && value != "" && !isDeletion(attributes, h) {
				key = value
			}
		}
	}
	return key
}

// cookieValue returns the value of a request's first cookie with this name. Unlike net/http, it accepts any bytes, as browsers do.
func cookieValue(h http.Header, name string) (value string, exists bool) {
	for _, line := range h["Cookie"] {
		for pair := range strings.SplitSeq(line, ";") {
			if value, exists = valueOf(pair, name); exists {
				return value, true
			}
		}
	}
	return "", false
}

// valueOf returns the value of NAME=VALUE without its quotes, which not all clients send back.
func valueOf(pair, name string) (value string, hasName bool) {
	own, value, _ := strings.Cut(pair, "=")
	return strings.Trim(value, " \t\""), strings.TrimSpace(own) == name
}

func first(values []string) string {
	if len(values) == 0 {
		return ""
	}
	return values[0]
}
