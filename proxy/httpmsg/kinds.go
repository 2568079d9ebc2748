package httpmsg

import (
	"net/http"
	"slices"
	"strings"
)

// IsSafe reports whether a request may arrive twice.
func IsSafe(r *http.Request) bool {
	return r.ContentLength == 0 && (r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == http.MethodOptions)
}

// IsPreflight reports whether a browser asks if another origin may send a request (Fetch, "CORS-preflight request").
// It never sends a password or a cookie with that.
func IsPreflight(r *http.Request) bool {
	h := r.Header
	return r.Method == http.MethodOptions && h["Origin"] != nil && h["Access-Control-Request-Method"] != nil && h["Authorization"] == nil
}

// LogsConnectionIn reports whether a request has a login that servers remember for its connection.
func LogsConnectionIn(h http.Header) bool {
	return slices.ContainsFunc(h["Authorization"], func(value string) bool {
		scheme := strings.ToLower(strings.TrimSpace(value))
		return strings.HasPrefix(scheme, "ntlm") || strings.HasPrefix(scheme, "negotiate") || strings.HasPrefix(scheme, "kerberos")
	})
}

// IsCall reports whether a message belongs to a streaming call of gRPC or Connect. The other side may wait for each
// of its parts.
func IsCall(h http.Header) bool {
	kind := strings.ToLower(First(h, "Content-Type"))
	return strings.HasPrefix(kind, "application/grpc") || strings.HasPrefix(kind, "application/connect+")
}

// IsStream reports whether the bytes of a response are of no use later: those of a call or of an event stream.
func IsStream(h http.Header) bool {
	return IsCall(h) || strings.HasPrefix(strings.ToLower(First(h, "Content-Type")), "text/event-stream")
}

// IsGRPC reports whether a response has the status of its call in a trailer. gRPC-Web and Connect have it in the body.
func IsGRPC(h http.Header) bool {
	kind, _, _ := strings.Cut(First(h, "Content-Type"), "+")
	return strings.EqualFold(kind, "application/grpc")
}

// IsLive reports whether a response is a stream or MJPEG, whose client would fall behind in a buffer. MJPEG is no
// stream for limits and drains: its app works for each viewer, and an <img> does not reconnect.
func IsLive(h http.Header) bool {
	return IsStream(h) || strings.HasPrefix(strings.ToLower(First(h, "Content-Type")), "multipart/x-mixed-replace")
}

// IsResumable reports whether the app keeps a part of this upload, by tus or by the IETF's resumable uploads.
func IsResumable(h http.Header) bool {
	return h["Tus-Resumable"] != nil || h["Upload-Complete"] != nil || h["Upload-Draft-Interop-Version"] != nil
}

// IsPlayed reports whether a client may well pause a response, and never read the rest.
func IsPlayed(res *http.Response) bool {
	kind, _, _ := strings.Cut(First(res.Header, "Content-Type"), "/")
	return res.StatusCode == http.StatusPartialContent || strings.EqualFold(kind, "video") || strings.EqualFold(kind, "audio")
}

// RefusesBuffer reports whether a request or a response asks to be streamed.
func RefusesBuffer(h http.Header) bool {
	incremental, _, _ := strings.Cut(First(h, "Incremental"), ";")
	return incremental == "?1" || strings.EqualFold(First(h, "X-Accel-Buffering"), "no")
}
