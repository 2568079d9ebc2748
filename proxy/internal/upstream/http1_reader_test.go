package upstream

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"testing/iotest"
)

const (
	ok     = "HTTP/1.1 200 OK\r\n"
	old    = "HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n"
	chunks = "2\r\nab\r\n0\r\n\r\n"
)

var (
	get     = &http.Request{Method: http.MethodGet}
	padding = "Pad: " + strings.Repeat("x", 20<<10) + "\r\n"
	errWait = errors.New("it waits for more")
)

// responses maps what a backend sends to the header, the body and the unread rest, or to a part of the error.
var responses = map[string]string{
	ok + "a: 1\r\nContent-Length: 2\r\nA:\t2 \r\n\r\nabc":                   `map[A:[1 2] Content-Length:[2]] "ab" "c"`,
	ok + "Content-Length: 2\r\nConnection: keep-alive\r\n\r\na":             "unexpected EOF",
	ok + "Content-Length: 2\r\nPragma: no-cache\r\n\r\nab":                  "Cache-Control:[no-cache]",
	ok + "Content-Length: 2\r\nTransfer-Encoding: Chunked\r\n\r\n" + chunks: `map[] "ab" ""`,
	ok + "Content-Length: 2\r\nContent-Length: 3\r\n\r\nabc":                "multiple Content-Length",
	ok + "Content-Length: +2\r\n\r\nab":                                     "bad Content-Length",
	ok + "Content-Length: 2\r\n":                                            "unexpected EOF",

	ok + "Vary: a\r\nvary \t: b\r\nVary: c\r\n\r\n":                           "map[Vary:[a b c]]",
	ok + "A: 1\r\n b : 2\r\n\r\nc : 3\r\n":                                    `map[A:[1 b : 2]] "c : 3\r\n"`,
	ok + padding + "Cache-Control : private\r\nContent-Length: 1\r\n\r\nab":   `map[Cache-Control:[private] Content-Length:[1]] "a" "b"`,
	"HTTP/1.1 200 OK\nA : 1\n\nb":                                             `map[A:[1]] "b"`,
	ok + "A b : 1\r\n\r\n":                                                    "map[A b:[1]]",
	ok + "Content-Length : 2\r\n\r\nabc":                                      `map[Content-Length:[2]] "ab" "c"`,
	ok + "Content-Length : 2\r\nContent-Length: 2\r\n\r\nabc":                 `map[Content-Length:[2]] "ab" "c"`,
	ok + "Content-Length : two\r\n\r\nabc":                                    `map[Content-Length :[two]] "abc"`,
	ok + "Content-Length : 2\r\nContent-Length: 3\r\n\r\nabc":                 "multiple Content-Length",
	ok + "Content-Length : 2\r\nTransfer-Encoding: chunked\r\n\r\n" + chunks:  errTwoFramings.Error(),
	ok + "Content-Length: 12\r\nTransfer-Encoding : chunked\r\n\r\n" + chunks: errChunks.Error(),
	ok + "Transfer-Encoding : identity\r\n\r\nabc":                            `"abc"`,

	ok + "Connection: close, A\r\nContent-Length: 1\r\n\r\na": "Connection:[close, A]",
	ok + padding + "connection : close,\r\n A\r\n\r\n":        "Connection:[close, A]",

	old + "\r\n" + chunks:                                                       errChunks.Error(),
	old + padding + "\r\n2;a=b\r\nab\r\n":                                       errChunks.Error(),
	old + "\r\n0\r\n\r\n":                                                       errChunks.Error(),
	old + "\r\n5000\r\n" + strings.Repeat("x", 0x5000):                          errChunks.Error(),
	old + "Content-Length: 5\r\n\r\n5\r\nhello\r\n0\r\n\r\n":                    errChunks.Error(),
	old + "Content-Length: 2\r\n\r\n" + chunks:                                  errChunks.Error(),
	ok + "Content-Length: 3\r\nTransfer-Encoding : chunked\r\n\r\n3\r\nabc\r\n": errChunks.Error(),

	old + "\r\n" + strings.Repeat("1001\n", 1000):           `1001\n" "" <nil>`,
	old + "\r\n" + strings.Repeat("2024;Berlin;12\n", 1000): `12\n" "" <nil>`,
	old + "Content-Length: 2\r\n\r\n2\n":                    `"2\n" "" <nil>`,
	old + "\r\n":                                            `map[] ""`,
	old + "\r\n<html>":                                      `map[] "<html>"`,
	old + "\r\n2024\r\n":                                    `map[] "2024\r\n"`,
	old + "\r\n1\r\n22\r\n333\r\n":                          `map[] "1\r\n22\r\n333\r\n"`,
	old + "Content-Length: 2\r\n\r\n42\r\n":                 `"42" "\r\n"`,

	"\x15\x03\x03\x00\x02\x02\x32": `malformed HTTP response "\x15`,
}

// result is all that a caller can see of a response.
type result struct {
	res        http.Response
	body, rest string
	err        error
}

func finish(res *http.Response, err error, in io.Reader) result {
	if err != nil {
		return result{err: err}
	}
	body, err := io.ReadAll(res.Body)
	rest, _ := io.ReadAll(in)
	res.Body = nil
	return result{*res, string(body), string(rest), err}
}

func read(source io.Reader, request *http.Request) result {
	in := newHTTP1Reader(source)
	res, err := in.ReadResponse(request)
	return finish(res, err, in)
}

func TestResponses(t *testing.T) {
	for text, want := range responses {
		for _, source := range []io.Reader{strings.NewReader(text), iotest.OneByteReader(strings.NewReader(text))} {
			r := read(source, get)
			delete(r.res.Header, "Pad")
			if got := fmt.Sprintf("%v %q %q %v", r.res.Header, r.body, r.rest, r.err); !strings.Contains(got, want) {
				t.Errorf("%.200q gives %.200s, want %s", text, got, want)
			}
		}
	}
}

func TestReaderWaitsOnlyIfItMust(t *testing.T) {
	for text, mustWait := range map[string]bool{
		"SSH-2.0-OpenSSH_9.2\r\n":          false,
		ok + "A: 1\r\n<html>\n":            false,
		ok + "Content-Length: 9\r\n\r\n":   false,
		old + "\r\n100\n":                  false,
		old + "\r\ndata: 1":                false,
		old + "Content-Length: 1\r\n\r\n1": false,
		old + "\r\n1":                      true,
		ok + "A: 1\r\n":                    true,
	} {
		_, err := newHTTP1Reader(io.MultiReader(strings.NewReader(text), iotest.ErrReader(errWait))).ReadResponse(get)
		if waits := err == errWait; waits != mustWait {
			t.Errorf("%q gives %v", text, err)
		}
	}
}

// The pool must see bytes that follow a response, or the next client would take them for its own.
func TestLargerBufferHidesNoBytes(t *testing.T) {
	in := newHTTP1Reader(strings.NewReader(ok + padding + "Content-Length: 0\r\n\r\nsurplus"))
	if _, err := in.ReadResponse(get); err != nil || in.Buffered() != len("surplus") {
		t.Errorf("%d bytes are buffered: %v", in.Buffered(), err)
	}
}

var (
	endOfHead        = regexp.MustCompile(`\n\r?\n`)
	blankBeforeColon = regexp.MustCompile(`\n[^ \t:\n][^:\n]*[ \t]:`)
)

// FuzzReadResponse: the result does not depend on how bytes arrive. It is that of net/http, except for the three
// differences that http1_reader.go names.
func FuzzReadResponse(f *testing.F) {
	for text := range responses {
		if len(text) < 1<<10 {
			f.Add(text, false)
			f.Add(text, true)
		}
	}
	f.Fuzz(func(t *testing.T, text string, isHead bool) {
		request := get
		if isHead {
			request = &http.Request{Method: http.MethodHead}
		}
		got := read(strings.NewReader(text), request)
		small := &http1Reader{source: iotest.OneByteReader(strings.NewReader(text))}
		small.Reader = bufio.NewReaderSize(small.source, 16) // it must grow
		res, err := small.ReadResponse(request)
		if slowly := finish(res, err, small); got.res.TransferEncoding == nil && !isSame(got, slowly) { // the buffer limits chunks
			t.Fatalf("%+v at once, but %+v byte by byte", got, slowly)
		}

		head := endOfHead.Split(text, 2)[0]
		if blankBeforeColon.MatchString(head) {
			return
		}
		in := bufio.NewReader(strings.NewReader(text))
		res, err = http.ReadResponse(in, request)
		want := finish(res, err, in)
		if ignoresChunks := !want.res.ProtoAtLeast(1, 1) && strings.Contains(strings.ToLower(head), "\ntransfer-encoding:"); ignoresChunks {
			if bothFail := got.err != nil && want.err != nil; bothFail || got.err == errChunks {
				return
			}
			want.res.Close, want.rest = got.res.Close, got.rest
		}
		if want.res.Close && want.res.Header["Connection"] == nil {
			delete(got.res.Header, "Connection")
		}
		if !isSame(got, want) {
			t.Fatalf("got %+v, but net/http reads %+v", got, want)
		}
	})
}

// isSame compares two results, but not the words of their errors.
func isSame(a, b result) bool {
	return (a.err == nil) == (b.err == nil) && a.body == b.body && a.rest == b.rest && reflect.DeepEqual(a.res, b.res)
}
