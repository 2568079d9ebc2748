package sites

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"strings"
)

// sample is a request, and the app's answer to it. In both texts, "|" ends a line.
type sample struct {
	request string // without Host
	answer  string // "" for a short text, or for the document
}

// document is served below /app/document, with conditions and ranges. Caches may keep it.
var document = strings.Repeat("<p>One line of a page.</p>\n", 200)

// sized and chunked return the end of a header, and a body.
func sized(body string) string { return fmt.Sprintf("Content-Length: %d||%s", len(body), body) }
func chunked(body, trailer string) string {
	return fmt.Sprintf("Transfer-Encoding: chunked||%x;a=b|%s|0|%s|", len(body), body, trailer)
}

// corpus returns ordinary and odd samples. All their paths are below /app.
func corpus() (all []sample) {
	for _, request := range sampleRequests() {
		all = append(all, sample{request: request})
	}
	for i, answer := range sampleAnswers() {
		all = append(all, sample{fmt.Sprintf("GET /app/answer/%d HTTP/1.1|Accept-Encoding: gzip||", i), answer})
	}
	return all
}

func sampleRequests() (all []string) {
	for _, rest := range strings.Fields(`/ /a/ /a//b //a /a/// /A/b /a.json /.env /... /a..b /a. /~me /a%20b /%20a /a+b /a%2Fb /a%2fb
		/a%5Cb /a\b /%41 /%25 /%252F /%23 /%3F /%C3%A9 /é /%FF /%0A /a;x=1 /a;x=%2F /;x /a(b:c//d) /a:b@c /[1] /{a} /"a" /a^b /* /a,b=c&d
		/https://other.example/a /a/./b /a/../b /a/%2e%2e/b /a%00 /a#b /100%
		/? /?? /?a /?a=1&a=2 /?b=1&a=2 /?a=1;b=2 /?a=%zz /?a=/../b /?a[]=é /?a=%00 /?a=+%20 /?next=//other.example /` + strings.Repeat("a", 7000)) {
		all = append(all, "GET /app"+rest+" HTTP/1.1||")
	}
	for _, method := range strings.Fields("HEAD OPTIONS POST PUT DELETE TRACE PROPFIND MKCOL PURGE M-SEARCH get") {
		all = append(all, method+" /app/method HTTP/1.1||")
	}
	for _, method := range strings.Fields("GET OPTIONS PUT PATCH DELETE REPORT QUERY") {
		all = append(all, method+" /app/method HTTP/1.1|"+sized("<a/>"))
	}
	for _, lines := range []string{
		"X-Empty:", "X-Twice: 1|X-Twice: 2", "x-lower: a", "X_Under: a|X-Under: b", "X.Dot: a", "X-Text: é\xff", "X-Blanks: a \t b", "X-Folded: a| b",
		"X-Long: " + strings.Repeat("a", 16000), strings.Repeat("X-Many: a|", 150) + "X-Last: a", "User-Agent:", "User-Agent: a|User-Agent: b",
		`Cookie: a="b c"; d;e={"f":1}`, "Cookie: a=1|Cookie: b=2", "Accept-Encoding:", "Accept-Encoding: br, zstd", "Pragma: no-cache",
		"Cache-Control: max-age=0", "Origin: null", "Via: 1.1 other", "Max-Forwards: 0", "Priority: u=1, i", "Te: trailers", "Content-Length: 0",
		"X-Http-Method-Override: PUT", "Destination: /app/b|Depth: infinity", `If: (<lock:1> ["v1"])`, `If-None-Match: "v1--gzip"`, "If-Match: *",
		`X-Note: "a-gzip"`, "X-Note: {client} {user}", "X-Forwarded-For: 192.0.2.1", "Forwarded: for=192.0.2.1", "X-Original-Url: /b",
		"Connection: keep-alive|Keep-Alive: 5", "Connection: close", "Connection: Upgrade|Upgrade: websocket", "Sec-Fetch-Dest: document",
	} {
		all = append(all, "GET /app/header HTTP/1.1|"+lines+"||")
	}
	long := strings.Repeat(document, 60)
	for _, rest := range []string{
		sized(""), sized("\x00\xff\r\n"), sized(long), chunked("a", ""), chunked(long, ""), "Transfer-Encoding: chunked||0||",
		"Trailer: X-Sum|" + chunked("a", "X-Sum: 1|"), "Expect: 100-continue|" + sized("a"), "Content-Encoding: br|" + sized("a"),
		"Content-Type: application/x-www-form-urlencoded|" + sized("a=%zz&_method=PUT"), "Content-Type: multipart/form-data|" + sized("--"),
		"Tus-Resumable: 1.0.0|" + sized(document), "Incremental: ?1|" + chunked("a", ""), "Content-Type: application/grpc-web|" + sized("a"),
	} {
		all = append(all, "POST /app/upload HTTP/1.1|"+rest)
	}
	for _, lines := range []string{
		"Accept: */*", "Accept-Encoding: gzip", "Accept-Encoding: gzip;q=0", "Range: bytes=5-2000|Accept-Encoding: gzip", "Range: bytes=-5",
		"Range: bytes=99999-", "Range: lines=1-2", `Range: bytes=5-|If-Range: "v1"`, `Range: bytes=5-|If-Range: "v0"`, `If-None-Match: "v0"`,
		`If-None-Match: "v0", W/"v1"`, "If-None-Match: *", `If-Match: "v0"`, `If-Match: "v1"`, "If-Modified-Since: yesterday",
		"If-Modified-Since: Fri, 01 Jan 2021 00:00:00 GMT", "If-Unmodified-Since: Sat, 01 Jan 2000 00:00:00 GMT",
	} {
		all = append(all, "GET /app/document HTTP/1.1|"+lines+"||")
	}
	return append(all, "HEAD /app/document HTTP/1.1||", "GET /app/document HTTP/1.0||",
		"OPTIONS /app/method HTTP/1.1|Origin: https://other.example||")
}

func sampleAnswers() (all []string) {
	const ok = "HTTP/1.1 200 OK|Cache-Control: public, max-age=3600|"
	const page = ok + "Content-Type: text/html|"
	for _, status := range []int{201, 202, 203, 207, 299, 300, 301, 302, 308, 400, 401, 403, 404, 410, 413, 421, 429, 499, 500, 502, 503, 599, 999} {
		all = append(all, fmt.Sprintf("HTTP/1.1 %d Any|Cache-Control: public, max-age=3600|Location: ../é b|Retry-After: 7|%s", status, sized("text")))
	}
	for _, lines := range []string{
		"Set-Cookie: a=1; Expires=Fri, 01 Jan 2100 00:00:00 GMT|Set-Cookie: b", "Vary: Cookie|Vary: Origin", "Vary: *", "Vary:", "Vary: accept-encoding",
		"Content-Security-Policy: sandbox", "Link: </a.css>; rel=preload|Link: </2>; rel=next", "Www-Authenticate: Bearer|Www-Authenticate: Basic",
		`Etag: W/"v1"`, "Etag: v1", `Etag: "v1--gzip"|Content-Encoding: br`, `Etag: "v1-gzip"|Content-Encoding: br`, "Cache-Control: no-transform",
		"Cache-Control: private", "Expires: 0", "Date: yesterday", "Server: app", `Alt-Svc: h3=":443"`, "X-Empty:", "X_Under: é\xff", "X-Folded: a| b",
		"X-Long: " + strings.Repeat("a", 16000), `Content-Disposition: attachment; filename="é.txt"`, "Content-Digest: sha-256=:YQ==:",
		"X-Accel-Buffering: no", "X-Accel-Redirect: /b", "Fly-Replay: region=us", "Keep-Alive: timeout=5", "X-Request-Id: own", "Content-Encoding: identity",
	} {
		all = append(all, page+lines+"|"+sized(document))
	}
	for _, kind := range []string{"", "TEXT/CSS ; charset=latin1", "application/ld+json", "image/png", "video/mp4", "text/event-stream"} {
		all = append(all, ok+"Content-Type: "+kind+"|"+chunked(document, ""))
	}
	var packed bytes.Buffer
	w, _ := gzip.NewWriterLevel(&packed, gzip.NoCompression)
	fmt.Fprint(w, document)
	w.Close()
	return append(all, ok+sized(document), page+sized(""), page+sized(strings.Repeat(document, 60)), page+"Transfer-Encoding: chunked||0||",
		page+"Content-Encoding: gzip|"+sized(packed.String()), page+"Trailer: X-Sum|"+chunked("a", "X-Sum: 1|"), page+chunked("a", "X-Sum: 1|"),
		page+"Connection: close||"+document, page+"Connection: close|Content-Length: 9999||cut", page+"Connection: close|Transfer-Encoding: chunked||3|cut|",
		page+"Content-Range: items 0-9/50|"+sized(document), page+"Content-Range: bytes 0-5399/5400|"+sized(document),
		"HTTP/1.0 200 OK|Connection: close||old", "HTTP/1.1 200|"+sized("a"), "HTTP/1.1 200 OK|Pragma: no-cache|"+sized("a"),
		"HTTP/1.1 204 No Content||", "HTTP/1.1 205 Reset Content|"+sized(""), `HTTP/1.1 304 Not Modified|Etag: "v1"||`,
		"HTTP/1.1 103 Early Hints|Link: </a.css>||HTTP/1.1 200 OK|"+sized("a"), "HTTP/1.1 102 Processing||HTTP/1.1 104 Upload|Location: /1||HTTP/1.1 200 OK|"+sized("a"))
}
