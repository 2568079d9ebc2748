package proxy

import (
	"bufio"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"
)

var longPage = strings.Repeat("<li>A line of a long page</li>\n", 3000)

func startCompressing(t *testing.T, buffer bool, app http.HandlerFunc) webRelay {
	service := site("web")
	service.Compress, service.Buffer = true, buffer
	return startSites(t, setup{quiet: true, targets: []target{webBackend(t, "a", app)}}, service)
}

// servingPage answers with longPage. The headers of the request that begin with Set- change the answer.
// So do those with Sec-Ch-Set-, which the cache does not take for logins.
func servingPage(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Type", "text/html")
	h.Set("Etag", `"v1"`)
	h.Set("Content-Digest", "sha-256=:x:")
	page := longPage
	for name, values := range r.Header {
		if name == "Set-Size" {
			size, _ := strconv.Atoi(values[0])
			page = page[:size]
		} else if name, ok := strings.CutPrefix(strings.TrimPrefix(name, "Sec-Ch-"), "Set-"); ok {
			h[name] = values
		}
	}
	if h["Content-Encoding"] != nil {
		fmt.Fprint(w, page)
		return
	}
	http.ServeContent(w, r, "", time.Time{}, strings.NewReader(page))
}

func gunzip(t *testing.T, text string) string {
	t.Helper()
	r, err := gzip.NewReader(strings.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	plain, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	return string(plain)
}

func TestWhatIsCompressed(t *testing.T) {
	const accept, varies = "Accept-Encoding", "Accept-Encoding"
	eachProto(t, func(t *testing.T, proto string) {
		b := startCompressing(t, proto == "HTTP/2.0", servingPage).browser(t, proto)
		for _, c := range []struct {
			accept, encoding, vary string
			headers                []string
		}{
			{"gzip, br", "gzip", varies, nil},
			{"br;q=1.0, GZIP ; Q=0.5", "gzip", varies, nil},
			{"*", "gzip", varies, nil},
			{"", "", varies, nil},
			{"br", "", varies, nil},
			{"gzip;q=0", "", varies, nil},
			{"*, gzip;q=0.000", "", varies, nil},
			{"gzip", "gzip", varies, []string{"Set-Content-Type", "Application/JSON; charset=utf-8"}},
			{"gzip", "gzip", varies, []string{"Set-Content-Type", "image/svg+xml"}},
			{"gzip", "", "", []string{"Set-Content-Type", "image/jpeg"}},
			{"gzip", "", "", []string{"Set-Content-Type", ""}},
			{"gzip", "", "", []string{"Set-Content-Type", "text/event-stream"}},
			{"gzip", "", "", []string{"Set-Content-Type", "application/grpc-web+json"}},
			{"gzip", "gzip", varies, []string{"Set-Size", "1024"}},
			{"gzip", "gzip", varies, []string{"Set-Size", "50000"}},
			{"gzip", "", varies, []string{"Set-Size", "1023"}},
			{"gzip", "", varies, []string{"Range", "bytes=0-4999"}},
			{"gzip", "", varies, []string{"Set-Cache-Control", "public, no-transform"}},
			{"gzip", "br", varies, []string{"Set-Content-Encoding", "br"}},
			{"gzip", "", varies, []string{"Set-Content-Encoding", "none"}},
			{"gzip", "gzip", "Cookie, Accept-Encoding", []string{"Set-Vary", "Cookie"}},
			{"gzip", "gzip", "accept-encoding", []string{"Set-Vary", "accept-encoding"}},
			{"gzip", "gzip", varies, []string{"Sec-Fetch-Site", "cross-site"}},
			{"gzip", "", varies, []string{"Sec-Fetch-Site", "cross-site", "Cookie", "a=b"}},
		} {
			got := b.get(t, "/", append(c.headers, accept, c.accept)...)
			h, text, tag := got.header, got.text, `"v1"`
			if c.encoding == "gzip" {
				text, tag = gunzip(t, text), `"v1-gzip"`
				if len(got.text) > len(text)/4 || h["Accept-Ranges"] != nil || h["Content-Digest"] != nil {
					t.Errorf("%v: %d bytes with the header %v", c, len(got.text), h)
				}
			}
			if h.Get("Content-Encoding") != c.encoding || h.Get("Vary") != c.vary || h.Get("Etag") != tag || text == "" || !strings.HasPrefix(longPage, text) {
				t.Errorf("%v: %.40q with the header %v", c, text, h)
			}
		}
		if h := b.do(t, "HEAD", "/", nil, accept, "gzip").header; h["Content-Encoding"] != nil || h.Get("Vary") != varies {
			t.Errorf("HEAD has the header %v", h)
		}
	})
}

func TestConditionsOnCompressedAnswers(t *testing.T) {
	b := startCompressing(t, false, servingPage).browser(t, "HTTP/2.0")
	for _, c := range []struct {
		method, accept string
		headers        []string
		status         int
		tag            string
	}{
		{"GET", "gzip", []string{"If-None-Match", `"v0", "v1-gzip"`}, 304, `"v1-gzip"`},
		{"GET", "gzip", []string{"If-None-Match", `W/"v1-gzip"`}, 304, `"v1-gzip"`},
		{"GET", "gzip", []string{"If-None-Match", `"v0-gzip", "v1"`}, 304, `"v1"`},
		{"GET", "gzip", []string{"If-None-Match", `"v0-gzip"`}, 200, `"v1-gzip"`},
		{"GET", "", []string{"If-None-Match", `"v1-gzip"`}, 200, `"v1"`},
		{"GET", "gzip", []string{"Set-Etag", `W/"v1"`}, 200, `W/"v1"`},
		{"GET", "gzip", []string{"Range", "bytes=5-", "If-Range", `"v1-gzip"`}, 200, `"v1-gzip"`},
		{"GET", "gzip", []string{"Range", "bytes=5-", "If-Match", `"v1-gzip"`}, 412, `"v1"`},
		{"PUT", "", []string{"If-Match", `"v1-gzip"`}, 200, `"v1"`},
		{"PUT", "", []string{"If-Match", `"v0-gzip"`}, 412, `"v1"`},
	} {
		got := b.do(t, c.method, "/", nil, append(c.headers, "Accept-Encoding", c.accept)...)
		if got.status != c.status || got.header.Get("Etag") != c.tag || got.header.Get("Vary") != "Accept-Encoding" {
			t.Errorf("%v: %d with the header %v", c, got.status, got.header)
		}
	}
}

func TestPageThatHasArrivedIsCompressedInOnePiece(t *testing.T) {
	page := longPage[:20_000]
	service := site("web")
	service.Compress, service.KeepAlive = true, time.Hour
	r := startSites(t, setup{targets: []target{scriptedBackend(t, func(c net.Conn, in *bufio.Reader) {
		context.AfterFunc(t.Context(), func() { c.Close() })
		for readHead(in) != "" {
			fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nContent-Length: %d\r\n\r\n%s", len(page), page)
		}
	})}}, service)
	b := r.browser(t, "HTTP/2.0")
	eventually(t, "a page has no flush in it", func() bool {
		got := b.get(t, "/", "Accept-Encoding", "gzip").text
		return gunzip(t, got) == page && !strings.Contains(got[:len(got)-12], "\x00\x00\xff\xff")
	})
	if b.get(t, "/", "Accept-Encoding", "gzip"); r.slot(t, "a").Connects != 1 {
		t.Error("the connection to the backend was not kept")
	}
}

func TestNothingWaitsInTheCompressor(t *testing.T) {
	eachProto(t, func(t *testing.T, proto string) {
		for _, c := range []struct {
			buffer bool
			length string
		}{{false, ""}, {true, ""}, {false, "5000"}, {true, "5000"}} {
			next := make(chan struct{})
			r := startCompressing(t, c.buffer, func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Content-Type", "application/x-ndjson")
				if c.length != "" {
					w.Header().Set("Content-Length", c.length)
				}
				for i := range 3 {
					fmt.Fprintln(w, i)
					_ = http.NewResponseController(w).Flush()
					select {
					case <-next:
					case <-r.Context().Done():
					}
				}
				panic(http.ErrAbortHandler)
			})
			res, err := r.browser(t, proto).open(t, "GET", "/", nil, "Accept-Encoding", "gzip")
			if err != nil {
				t.Fatal(err)
			}
			plain, err := gzip.NewReader(res.Body)
			if err != nil {
				t.Fatal(err)
			}
			lines := bufio.NewReader(plain)
			for i := range 3 {
				if line, err := lines.ReadString('\n'); line != fmt.Sprintln(i) {
					t.Fatalf("%+v: line %d is %q: %v", c, i, line, err)
				}
				next <- struct{}{}
			}
			if _, err := io.ReadAll(lines); err == nil {
				t.Errorf("%+v: the answer of a backend that broke has an end", c)
			}
		}
	})
}

func TestPagesAreCompressedBesideManyQuietStreams(t *testing.T) {
	r := startCompressing(t, false, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/plain")
		if _ = http.NewResponseController(w).Flush(); r.URL.Path == "/quiet" {
			<-r.Context().Done()
		}
		fmt.Fprint(w, longPage)
	})
	b := r.browser(t, "HTTP/2.0")
	for i := range 65 {
		if res, err := b.open(t, "GET", "/quiet", nil, "Accept-Encoding", "gzip"); err != nil || res.Header["Content-Encoding"] == nil {
			t.Fatalf("stream %d: %v, %v", i, res, err)
		}
	}
	page := b.get(t, "/", "Accept-Encoding", "gzip").text
	if gunzip(t, page) != longPage {
		t.Error("the page differs")
	}
	if st := r.server.Requests()["web"]; st.GzipIn != uint64(len(longPage)) || st.GzipOut != uint64(len(page)) {
		t.Errorf("counts %+v", st)
	}
}

func TestEveryETagReturnsToTheAppAsItWas(t *testing.T) {
	b := startCompressing(t, false, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPut {
			fmt.Fprint(w, "got ", r.Header.Get(r.URL.Path[1:]), ".")
		} else {
			servingPage(w, r)
		}
	}).browser(t, "HTTP/2.0")
	for _, own := range []string{`"v"`, `""`, `"v-"`, `"v--"`, `"v-gzip"`, `W/"v-gzip"`, `"v--gzip"`, `"v-gzip-2"`,
		`"v-gzip-gzip"`, `"v--gzip-gzip"`, `"v.edgeproxy"`, `"v.edgeproxy-gzip"`} {
		for _, accept := range []string{"gzip", "identity"} {
			headers := []string{"Set-Etag", own, "Accept-Encoding", accept}
			tag := b.get(t, "/", headers...).header.Get("Etag")
			if again := b.get(t, "/", append(headers, "If-None-Match", tag)...); again.status != 304 || again.header.Get("Etag") != tag {
				t.Errorf("%s as %s: %d with %v", own, tag, again.status, again.header)
			}
			forms := map[string]string{"If-Match": `"x", %s`, "If": "</a-gzip> (<lock:1> [%s]) (Not [%[1]s])", "X-Amz-Copy-Source-If-None-Match": "%s"}
			if accept != "gzip" {
				forms["If-Range"] = "%s"
			}
			for name, form := range forms {
				b.do(t, "PUT", "/"+name, nil, name, fmt.Sprintf(form, tag)).expect(t, 200, "got "+fmt.Sprintf(form, own)+".")
			}
		}
	}
}
