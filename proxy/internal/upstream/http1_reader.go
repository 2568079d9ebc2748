package upstream

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/textproto"
	"strconv"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/wire"
	"golang.org/x/net/http/httpguts"
)

// This file reads the responses of a backend that speaks HTTP/1.
//
// It first waits for the whole header. It parses a plain response itself, because that is faster, and leaves any other
// to net/http. For a plain response both give the same result, which FuzzReadResponse checks.
//
// net/http reads as a client does, so an http1Reader adds what a proxy needs:
//
//   - It removes blanks before the colon of a field (RFC 9112, 5.1).
//   - It keeps the header Connection also if that has "close", so that the caller can drop the fields that it lists.
//   - It refuses a body in chunks that net/http would pass on undecoded (http1_chunks.go).

var errTwoFramings = errors.New("the response has both Transfer-Encoding and a Content-Length with a blank before its colon")

// http1Reader is the buffered side of a connection from which responses are read.
type http1Reader struct {
	*bufio.Reader // is replaced by a larger one if a header does not fit
	source        io.Reader
}

// newHTTP1Reader returns an http1Reader. The source must limit the size of a header.
func newHTTP1Reader(source io.Reader) *http1Reader {
	return &http1Reader{bufio.NewReader(source), source}
}

// ReadResponse reads the header of the next response. After an error the connection must be closed.
// A name that has a blank inside stays in the header, where it shows that a field was not understood.
func (r *http1Reader) ReadResponse(request *http.Request) (*http.Response, error) {
	head, err := r.peekHead()
	if err != nil {
		return nil, err
	}
	if res := r.readPlain(head, request); res != nil {
		return res, nil
	}
	raw := repair(head)
	if raw.hasRepairedLength && raw.hasTransferEncoding {
		return nil, errTwoFramings
	}
	res, err := http.ReadResponse(r.Reader, request)
	if err != nil {
		return nil, err
	}
	if res.Header["Connection"] == nil && raw.connection != nil {
		res.Header["Connection"] = raw.connection
	}
	if raw.hasTransferEncoding && res.TransferEncoding == nil {
		return refuseChunks(res)
	}
	return res, nil
}

// peekHead waits for the status line and the header, and returns them as a part of the buffer. The last line is the
// first one that is no field: the empty line, or one that net/http refuses.
func (r *http1Reader) peekHead() ([]byte, error) {
	var arrived []byte
	for size := 0; ; {
		if err := r.await(len(arrived) + 1); err != nil {
			return nil, err
		}
		arrived, _ = r.Peek(r.Buffered())
		if start := arrived[:min(len(arrived), len("HTTP/"))]; !bytes.HasPrefix([]byte("HTTP/"), start) {
			return nil, fmt.Errorf("malformed HTTP response %.40q", arrived)
		}
		for line := range bytes.Lines(arrived[size:]) {
			if line[len(line)-1] != '\n' {
				break
			}
			isStatusLine := size == 0
			isField := isFolded(line) || bytes.IndexByte(line, ':') >= 0
			size += len(line)
			if isLast := !isStatusLine && !isField; isLast {
				return arrived[:size], nil
			}
		}
	}
}

// await waits until the buffer has n bytes. n must be at most one more than it has.
func (r *http1Reader) await(n int) error {
	if n > r.Size() { // the next read moves all of the old buffer, so Buffered misses nothing
		old, _ := r.Peek(r.Buffered())
		r.Reader = bufio.NewReaderSize(io.MultiReader(bytes.NewReader(old), r.source), 2*r.Size())
	}
	_, err := r.Peek(n)
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// isFolded reports whether a line continues the field before it.
func isFolded(line []byte) bool { return line[0] == ' ' || line[0] == '\t' }

// rawHeader is what net/http does not report of a header.
type rawHeader struct {
	connection          []string
	hasTransferEncoding bool
	hasRepairedLength   bool
}

// repair turns each "Name : value" of head into "Name:  value", in place. It leaves Transfer-Encoding and an invalid
// Content-Length as they are, so net/http ignores those. It returns what net/http will not report.
func repair(head []byte) (raw rawHeader) {
	_, fields, _ := bytes.Cut(head, []byte("\n"))
	var name []byte
	for line := range bytes.Lines(fields) {
		value, colon := line, bytes.IndexByte(line, ':')
		hasBlank := false
		if !isFolded(line) {
			if colon < 0 {
				break
			}
			name, value = bytes.TrimRight(line[:colon], " \t"), line[colon+1:]
			hasBlank = len(name) < colon
		}
		switch {
		case bytes.EqualFold(name, []byte("Connection")):
			raw.connection = append(raw.connection, string(bytes.TrimSpace(value)))
		case bytes.EqualFold(name, []byte("Transfer-Encoding")):
			raw.hasTransferEncoding = true
			continue
		case hasBlank && bytes.EqualFold(name, []byte("Content-Length")):
			if parseLength(strings.Trim(string(value), " \t\r\n")) < 0 {
				continue
			}
			raw.hasRepairedLength = true
		}
		if hasBlank {
			line[len(name)], line[colon] = ':', ' '
		}
	}
	return raw
}

// parseLength returns the value of a Content-Length, or -1 if it is invalid.
func parseLength(text string) int64 {
	length, err := strconv.ParseUint(text, 10, 63)
	if err != nil {
		return -1
	}
	return int64(length)
}

// readPlain reads a 200 of HTTP/1.1 that has a body, one length, and a connection that stays open. For any other
// response it reads nothing, and returns nil.
func (r *http1Reader) readPlain(head []byte, request *http.Request) *http.Response {
	fields, isOK := bytes.CutPrefix(head, []byte("HTTP/1.1 200 OK\r\n"))
	if !isOK || request.Method == http.MethodHead || isLikelyChunked(fields) {
		return nil
	}
	h := parseFields(string(fields))
	hasOneLength := len(h["Content-Length"]) == 1 && h["Transfer-Encoding"] == nil
	if !hasOneLength || httpguts.HeaderValuesContainsToken(h["Connection"], "close") {
		return nil
	}
	length, gainsCacheControl := parseLength(h["Content-Length"][0]), h["Pragma"] != nil && h["Cache-Control"] == nil
	if length <= 0 || gainsCacheControl {
		return nil
	}
	_, _ = r.Discard(len(head)) // it is in the buffer
	body := &sizedBody{wire.SizedReader{From: r.Reader, Left: length, ErrShort: io.ErrUnexpectedEOF}}
	return &http.Response{Status: "200 OK", StatusCode: http.StatusOK, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		Header: h, ContentLength: length, Body: body, Request: request}
}

// isLikelyChunked only saves parsing a frequent kind of header twice.
func isLikelyChunked(fields []byte) bool { return bytes.Contains(fields, []byte("chunked\r\n")) }

// parseFields returns nil unless text is valid fields and then an empty line, each with CR LF.
func parseFields(text string) http.Header {
	count := strings.Count(text, "\n")
	h, values := make(http.Header, count), make([]string, count) // one allocation for all values
	for i := 0; text != "\r\n"; i++ {
		var line string
		line, text, _ = strings.Cut(text, "\n")
		line, hasCR := strings.CutSuffix(line, "\r")
		name, value, hasColon := strings.Cut(line, ":")
		if !hasCR || !hasColon || !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
			return nil
		}
		name, values[i] = http.CanonicalHeaderKey(name), textproto.TrimString(value)
		if earlier := h[name]; earlier != nil {
			h[name] = append(earlier, values[i])
		} else {
			h[name] = values[i : i+1 : i+1]
		}
	}
	return h
}

// sizedBody is a body with a length. Unlike io.NopCloser, it takes no second allocation.
type sizedBody struct{ wire.SizedReader }

func (b *sizedBody) Close() error { return nil }
