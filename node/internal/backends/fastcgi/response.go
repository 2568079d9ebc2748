package fastcgi

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/textproto"
	"strconv"
	"strings"
	"sync"
)

const maxHeader = 64 << 10

var errShort = errors.New("the script sent less than its Content-Length")

// buffers are those of one response. records must hold maxLogged bytes.
type buffers struct{ records, lines *bufio.Reader }

var pool = sync.Pool{New: func() any { return &buffers{bufio.NewReaderSize(nil, 16<<10), bufio.NewReaderSize(nil, 1<<10)} }}

// ReadResponse reads the header of the response to a request with this method. Its Body is a *Body, and closes conn.
// After an error the caller must close conn. logError gets the first 8 KB of the script's error output.
func ReadResponse(conn io.ReadCloser, method string, logError func(text string)) (*http.Response, error) {
	buf := pool.Get().(*buffers)
	buf.records.Reset(conn)
	out := &stdout{in: buf.records, logError: logError}
	res, err := readHeader(out, buf.lines)
	if err != nil {
		return nil, err
	}
	body, rest := &Body{from: buf.lines, Closer: conn, arrived: out.hasArrived()}, []byte(nil)
	if body.arrived {
		if rest, err = io.ReadAll(buf.lines); err != nil {
			return nil, err
		}
		body.from = bytes.NewReader(rest)
		pool.Put(buf)
	}
	switch {
	case method == http.MethodHead, res.StatusCode == http.StatusNoContent, res.StatusCode == http.StatusNotModified:
		res.ContentLength = 0
	case res.ContentLength >= 0:
	case body.arrived:
		res.ContentLength = int64(len(rest))
		res.Header.Set("Content-Length", strconv.Itoa(len(rest)))
	default:
		res.TransferEncoding = []string{"chunked"} // records also show whether it is complete
	}
	res.Body, body.left = body, res.ContentLength
	return res, nil
}

// readHeader returns a response without a body. That can then be read from lines.
func readHeader(out *stdout, lines *bufio.Reader) (*http.Response, error) {
	limit := &io.LimitedReader{R: out, N: maxHeader}
	lines.Reset(limit)
	fields, err := textproto.NewReader(lines).ReadMIMEHeader()
	switch {
	case err == nil:
	case out.err != nil && out.err != io.EOF:
		return nil, out.err
	default: // err may quote a cookie
		return nil, fmt.Errorf("the script's header is malformed, or larger than %d KB", maxHeader>>10)
	}
	limit.N = math.MaxInt64
	h := http.Header(fields)
	status, statusErr := statusOf(h)
	length, lengthErr := lengthOf(h)
	for _, name := range [...]string{"Status", "Connection", "Transfer-Encoding", "Trailer"} {
		delete(h, name)
	}
	return &http.Response{StatusCode: status, ProtoMajor: 1, ProtoMinor: 1, Header: h, ContentLength: length}, cmp.Or(statusErr, lengthErr)
}

func statusOf(h http.Header) (int, error) {
	if h["Status"] == nil && h["Location"] != nil {
		return http.StatusFound, nil
	}
	code, _, _ := strings.Cut(cmp.Or(h.Get("Status"), "200"), " ")
	status, err := strconv.Atoi(code)
	if err != nil || status < 200 || status > 999 {
		return 0, fmt.Errorf("the script sent the invalid status %.20q", code)
	}
	return status, nil
}

// lengthOf returns the Content-Length, or -1 if there is none.
func lengthOf(h http.Header) (int64, error) {
	if h["Content-Length"] == nil {
		return -1, nil
	}
	text := strings.Join(h["Content-Length"], ",")
	length, err := strconv.ParseUint(text, 10, 63)
	if err != nil {
		return 0, fmt.Errorf("the script sent the invalid Content-Length %.20q", text)
	}
	return int64(length), nil
}

// Body is the body of a response. Read returns io.EOF only if it is complete.
type Body struct {
	io.Closer
	from    io.Reader
	left    int64 // -1 if the length is unknown
	arrived bool
}

// HasArrived reports whether no Read has to wait.
func (b *Body) HasArrived() bool { return b.arrived }

func (b *Body) Read(p []byte) (int, error) {
	if b.left < 0 {
		return b.from.Read(p)
	}
	n, err := b.from.Read(p[:min(int64(len(p)), b.left)])
	if b.left -= int64(n); b.left == 0 {
		return n, io.EOF
	} else if err == io.EOF {
		return n, errShort
	}
	return n, err
}
