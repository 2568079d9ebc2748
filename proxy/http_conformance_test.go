package proxy

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// rawResponses starts a backend that sends the text of a request's path, with CR LF for each LF, and closes.
func rawResponses(t *testing.T, texts map[string]string) target {
	return scriptedBackend(t, func(c net.Conn, in *bufio.Reader) {
		if r, err := http.ReadRequest(in); err == nil {
			fmt.Fprint(c, strings.ReplaceAll(texts[r.URL.Path], "\n", "\r\n"))
		}
	})
}

func TestEmptyUploadGetsOneContinue(t *testing.T) {
	r := startSites(t, setup{targets: []target{rawResponses(t, map[string]string{
		"/": "HTTP/1.1 100 Continue\n\nHTTP/1.1 201 Created\nConnection: close\n\n",
	})}}, withRoutes(t, plainSite, "/gone status=410"))
	for line, want := range map[string]string{"/ HTTP/1.1": "[100 201]", "/gone HTTP/1.1": "[100 410]", "/ HTTP/1.0": "[201]"} {
		c := dial(t, r.addr)
		_ = c.SetDeadline(time.Now().Add(patience))
		fmt.Fprintf(c, "PUT %s\r\nHost: h\r\nExpect: 100-Continue\r\nContent-Length: 0\r\n\r\n", line)
		var statuses []int
		for in, status := bufio.NewReader(c), 100; status == 100; statuses = append(statuses, status) {
			status = readAnswer(http.ReadResponse(in, nil)).status
		}
		if fmt.Sprint(statuses) != want {
			t.Errorf("%s gets %v, want %s", line, statuses, want)
		}
		c.Close()
	}
}

func TestUnusualResponseHeaders(t *testing.T) {
	const cacheable = "HTTP/1.1 200 OK\nCache-Control: " + public + "\nConnection: close, X-Worker\nX-Worker: 3\n"
	texts := map[string]string{
		"/hop":       cacheable + "Content-Length : 2\nUpgrade: h2\n\nab",
		"/empty":     cacheable + "Content-Length: 0\n\n",
		"/cookie":    cacheable + "Link: " + strings.Repeat("x", 9000) + "\nSet-Cookie : a=1\nContent-Length: 2\n\nab",
		"/malformed": cacheable + "Set Cookie: a=1\nContent-Length: 2\n\nab",
		"/upgrade":   "HTTP/1.1 426 Upgrade Required\nConnection: close, Upgrade\nUpgrade: websocket\n\n",
		"/chunks":    "HTTP/1.0 200 OK\nTransfer-Encoding: chunked\n\n1\na\n0\n\n",
		"/no-chunks": "HTTP/1.0 200 OK\nTransfer-Encoding: chunked\n\nabc",
	}
	eachProto(t, func(t *testing.T, proto string) {
		r := startSites(t, setup{quiet: true, targets: []target{rawResponses(t, texts)}}, cachingService(t))
		b := r.browser(t, proto)
		for _, status := range []string{"stored", "hit"} {
			if h := b.get(t, "/hop").expect(t, 200, "ab").expectCache(t, status).header; h["X-Worker"] != nil || h["Upgrade"] != nil {
				t.Errorf("%s: %v", status, h)
			}
		}
		b.get(t, "/empty").expectCache(t, "stored")
		b.get(t, "/empty", "Range", "bytes=-5").expect(t, 200, "").expectCache(t, "hit")
		if h := b.get(t, "/cookie").expectCache(t, "it sets a cookie").header; h.Get("Set-Cookie") != "a=1" {
			t.Errorf("the cookie is %q", h["Set-Cookie"])
		}
		b.get(t, "/malformed").expect(t, 200, "ab").expectCache(t, "malformed")
		if h := b.get(t, "/upgrade").expect(t, 426, "").header; (h.Get("Upgrade") == "websocket") != (proto == "HTTP/1.1") {
			t.Errorf("the 426 has %v", h)
		}
		b.get(t, "/no-chunks").expect(t, 200, "abc")
		b.get(t, "/chunks").expect(t, 502, "")
	})
}

func TestTrailerFollowsABodyWithALength(t *testing.T) {
	service := site("web")
	service.HTTP = mesh.H2C
	r := startSites(t, setup{targets: []target{webBackend(t, "a", func(w http.ResponseWriter, _ *http.Request) {
		w.Header()["Trailer"], w.Header()["Content-Length"] = []string{"Sum"}, []string{"2"}
		fmt.Fprint(w, "ab")
		w.Header().Set("Sum", "7")
	})}}, service)
	b := r.browser(t, "HTTP/1.1")
	res, err := b.open(t, http.MethodGet, "/", nil)
	if readAnswer(res, err).expect(t, 200, "ab"); res.Trailer.Get("Sum") != "7" {
		t.Errorf("the trailer is %v", res.Trailer)
	}
	if h := b.do(t, http.MethodHead, "/", nil).header; h.Get("Content-Length") != "2" {
		t.Errorf("HEAD gets %v", h)
	}
}

func TestWrongLengthOfAnHTTP2RequestIsRefused(t *testing.T) {
	r := startSites(t, setup{targets: []target{webBackend(t, "a", describing)}}, plainSite)
	for _, c := range []struct{ lengths, body, status string }{
		{"2", "ab", "200"}, {"2|2", "ab", "200"}, {"0", "", "200"},
		{"", "ab", "400"}, {"+2", "ab", "400"},
		// net/http resets these streams:
		{"2", "", "PROTOCOL_ERROR"}, {"2|3", "ab", "PROTOCOL_ERROR"}, {"2|02", "ab", "PROTOCOL_ERROR"}, {"0|2", "", "PROTOCOL_ERROR"},
	} {
		var block bytes.Buffer
		fields := hpack.NewEncoder(&block)
		for _, f := range [][2]string{{":method", "PUT"}, {":path", "/"}, {":scheme", "http"}, {":authority", "h"}} {
			_ = fields.WriteField(hpack.HeaderField{Name: f[0], Value: f[1]})
		}
		for length := range strings.SplitSeq(c.lengths, "|") {
			_ = fields.WriteField(hpack.HeaderField{Name: "content-length", Value: length})
		}
		conn := dial(t, r.addr)
		_ = conn.SetDeadline(time.Now().Add(patience))
		_, _ = io.WriteString(conn, http2.ClientPreface)
		frames := http2.NewFramer(conn, conn)
		frames.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
		_ = frames.WriteSettings()
		_ = frames.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block.Bytes(), EndHeaders: true, EndStream: c.body == ""})
		if c.status == "200" && c.body != "" { // net/http would reset the stream of a body that it does not expect
			_ = frames.WriteData(1, true, []byte(c.body))
		}
		status := ""
		for status == "" {
			frame, err := frames.ReadFrame()
			if err != nil {
				t.Fatalf("%+v: %v", c, err)
			}
			switch frame := frame.(type) {
			case *http2.MetaHeadersFrame:
				status = frame.PseudoValue("status")
			case *http2.RSTStreamFrame:
				status = frame.ErrCode.String()
			}
		}
		if status != c.status {
			t.Errorf("%+v gets %s", c, status)
		}
		conn.Close()
	}
}
