package web

import (
	"net/http"
	"strings"
)

// Any POP must get the app's ETag back from the one that a client has, without remembering either:
//
//	of the app   passed on            compressed
//	v1           v1                   v1-gzip
//	v1--gzip     v1--gzip             v1--gzip-gzip
//	v1-gzip      v1-gzip.edgeproxy    v1-gzip.edgeproxy-gzip
//	v1-          v1-                  v1-.edgeproxy-gzip
const (
	gzipEnd  = `-gzip"`
	jettyEnd = `--gzip"`    // is never ours
	tagMark  = `.edgeproxy` // follows an app's tag that would otherwise be misread
)

var (
	withoutMarks   = strings.NewReplacer(tagMark+`"`, `"`)
	withoutEndings = strings.NewReplacer(tagMark+`"`, `"`, tagMark+gzipEnd, `"`, jettyEnd, jettyEnd, gzipEnd, `"`)
)

// markTag marks the ETag of an answer if it ends like one of ours.
func markTag(h http.Header) {
	tag := h.Get("Etag")
	if strings.HasSuffix(tag, gzipEnd) && !strings.HasSuffix(tag, jettyEnd) || strings.HasSuffix(tag, tagMark+`"`) {
		h.Set("Etag", tag[:len(tag)-1]+tagMark+`"`)
	}
}

// gzipTag returns the ETag for the compressed form of an answer, or "" if the app's is not a strong one.
func gzipTag(tag string) string {
	if len(tag) < 2 || tag[0] != '"' || tag[len(tag)-1] != '"' {
		return ""
	}
	if tag = tag[:len(tag)-1]; strings.HasSuffix(tag, "-") {
		tag += tagMark
	}
	return tag + gzipEnd
}

// restoreTags gives the conditions of a request the ETags that the app knows. The tag of a compressed answer stays
// where it must not match.
func restoreTags(r *http.Request, acceptsGzip bool) {
	needsPlain := !acceptsGzip && (r.Method == http.MethodGet || r.Method == http.MethodHead)
	for name, values := range r.Header {
		tags := withoutEndings
		switch {
		case name == "If-Range", name == "If-Match" && r.Header["Range"] != nil, // plain bytes do not continue compressed ones
			name == "If-None-Match" && needsPlain: // a cache must not use its compressed copy for this client
			tags = withoutMarks
		case name != "If" && !strings.HasSuffix(name, "If-Match") && !strings.HasSuffix(name, "If-None-Match"):
			continue
		}
		for i, value := range values {
			values[i] = tags.Replace(value)
		}
	}
}
