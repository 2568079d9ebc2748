package sites

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/http/httputil"
	"net/textproto"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// The app and the client of the differential test parse HTTP/1 by themselves. With net/http they would make the same
// changes as the POP, and hide them.

// facts describe what the app and the client have seen. Their names are such as "request target" and "answer Vary".
type facts map[string]string

// readHeader reads a header or a trailer, and notes its fields.
func (f facts) readHeader(part string, in *textproto.Reader) http.Header {
	h, _ := in.ReadMIMEHeader() // a broken one differs
	f.note(part, h)
	return http.Header(h)
}

func (f facts) note(part string, h map[string][]string) {
	for name, values := range h {
		f[part+" "+name] = strings.Join(values, "|")
	}
}

// readBody reads a body, and notes a sum of its decoded bytes. unframed is the body if the header names no end.
func (f facts) readBody(part string, in *textproto.Reader, h http.Header, unframed io.Reader) {
	var body bytes.Buffer
	length, err := strconv.ParseInt(h.Get("Content-Length"), 10, 64)
	switch {
	case h["Transfer-Encoding"] != nil:
		_, err = body.ReadFrom(httputil.NewChunkedReader(in.R))
		f.readHeader(part+" trailer", in)
	case err == nil:
		_, err = io.CopyN(&body, in.R, length)
	default:
		_, err = body.ReadFrom(unframed)
	}
	var plain io.Reader = &body
	if err == nil && h.Get("Content-Encoding") == "gzip" {
		plain, err = gzip.NewReader(plain)
	}
	if f[part+" body"] = "cut"; err == nil {
		sum := crc32.NewIEEE()
		n, err := io.Copy(sum, plain)
		f[part+" body"] = fmt.Sprint(n, sum.Sum32(), err)
	}
}

func onWire(text string) string { return strings.ReplaceAll(text, "|", "\r\n") }

// sampleApp answers the requests of the corpus.
type sampleApp struct {
	addr    string
	answers []string
	seen    sync.Map // the facts of each request by its X-Request-Id, which a direct one lacks
}

func startSampleApp(t *testing.T) *sampleApp {
	ln := harness.Listen(t)
	t.Cleanup(func() { ln.Close() })
	app := &sampleApp{addr: ln.Addr().String(), answers: sampleAnswers()}
	go func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			go app.serve(conn)
		}
	}()
	return app
}

func (a *sampleApp) serve(conn net.Conn) {
	defer conn.Close()
	for in := textproto.NewReader(bufio.NewReader(conn)); ; {
		line, err := in.ReadLine()
		if err != nil {
			return
		}
		words := strings.Split(line, " ")
		f := facts{"request method": words[0], "request target": words[1]}
		h := f.readHeader("request", in)
		if h["Expect"] != nil {
			fmt.Fprint(conn, onWire("HTTP/1.1 100 Continue||"))
		}
		f.readBody("request", in, h, http.NoBody)
		a.seen.Store(h.Get("X-Request-Id"), f)
		answer := a.answer(words[1], h)
		if words[0] == http.MethodHead {
			answer = strings.SplitAfter(answer, onWire("||"))[0]
		}
		if fmt.Fprint(conn, answer); strings.Contains(answer, "Connection: close") {
			return
		}
	}
}

func (a *sampleApp) answer(target string, h http.Header) string {
	if _, number, ok := strings.Cut(target, "/answer/"); ok {
		i, _ := strconv.Atoi(number)
		return onWire(a.answers[i])
	}
	if !strings.HasSuffix(target, "/document") {
		return onWire("HTTP/1.1 200 OK|" + sized("ok"))
	}
	w := httptest.NewRecorder()
	maps.Copy(w.Header(), http.Header{"Etag": {`"v1"`}, "Cache-Control": {"public, max-age=3600"}, "Content-Type": {"text/html"}})
	http.ServeContent(w, &http.Request{Method: http.MethodGet, Header: h}, "", time.Unix(1e9, 0), strings.NewReader(document))
	res := w.Result()
	res.ContentLength = int64(w.Body.Len())
	text, _ := httputil.DumpResponse(res, true) // it is all in memory
	return string(text)
}

// sampleClient keeps its connection if it can, so that stray bytes spoil the next answer.
type sampleClient struct {
	app    *sampleApp
	dial   func() (net.Conn, error)
	header string          // lines that each request gets
	http2  *http.Transport // nil for HTTP/1
	conn   net.Conn
	in     *textproto.Reader
}

// observe sends a request, and returns what both ends have seen.
func (c *sampleClient) observe(t *testing.T, request string) facts {
	send := c.sendHTTP1
	if c.http2 != nil {
		send = c.sendHTTP2
	}
	f := send(t, onWire(strings.Replace(request, "|", "|"+c.header, 1)))
	for _, id := range []string{"", f["answer X-Request-Id"]} {
		if seen, ok := c.app.seen.LoadAndDelete(id); ok {
			maps.Copy(f, seen.(facts))
		}
	}
	return f
}

// onlyHTTP1 matches the requests that sendHTTP2 cannot send as they are.
var onlyHTTP1 = regexp.MustCompile(`Connection:|User-Agent:|/100% |^GET .*Content-Length: 0`)

func (c *sampleClient) sendHTTP2(t *testing.T, request string) facts {
	req, err := http.ReadRequest(bufio.NewReader(strings.NewReader(request)))
	if err != nil {
		t.Fatal(err)
	}
	req.URL, req.Header["User-Agent"] = &url.URL{Scheme: "https", Host: req.Host, Opaque: req.RequestURI}, nil
	f := facts{}
	ctx, cancel := context.WithTimeout(t.Context(), harness.WaitTimeout)
	defer cancel()
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{Got1xxResponse: func(status int, h textproto.MIMEHeader) error {
		f[fmt.Sprint("interim ", status)] = fmt.Sprint(h)
		return nil
	}})
	res, err := c.http2.RoundTrip(req.WithContext(ctx))
	if err != nil || res.ProtoMajor != 2 {
		return facts{"answer status": fmt.Sprint("no HTTP/2: ", err)}
	}
	defer res.Body.Close()
	f["answer status"] = strconv.Itoa(res.StatusCode)
	f.note("answer", res.Header)
	if req.Method != http.MethodHead && res.StatusCode != 204 && res.StatusCode != 304 {
		delete(res.Header, "Content-Length") // the transport checks it
		f.readBody("answer", nil, res.Header, res.Body)
	}
	f.note("answer trailer", res.Trailer)
	return f
}

func (c *sampleClient) sendHTTP1(t *testing.T, request string) facts {
	if c.conn == nil {
		conn, err := c.dial()
		if err != nil {
			return facts{"answer status": err.Error()}
		}
		t.Cleanup(func() { conn.Close() })
		c.conn, c.in = conn, textproto.NewReader(bufio.NewReader(conn))
	}
	_ = c.conn.SetDeadline(time.Now().Add(harness.WaitTimeout))
	fmt.Fprint(c.conn, request)
	f := c.readAnswer(strings.HasPrefix(request, "HEAD"))
	if f["answer Connection"] == "close" || f["answer body"] == "cut" || strings.Contains(request, "HTTP/1.0") {
		c.conn.Close()
		c.conn = nil
	}
	return f
}

func (c *sampleClient) readAnswer(isHead bool) facts {
	for f := (facts{}); ; {
		line, err := c.in.ReadLine()
		if !strings.HasPrefix(line, "HTTP/1.") {
			return facts{"answer status": fmt.Sprint(line, err), "answer body": "cut"}
		}
		status := strings.Fields(line)[1]
		if status < "200" {
			f["interim "+status] = fmt.Sprint(facts{}.readHeader("", c.in))
			continue
		}
		f["answer status"] = status
		if h := f.readHeader("answer", c.in); !isHead && status != "204" && status != "304" {
			f.readBody("answer", c.in, h, c.in.R)
		}
		return f
	}
}
