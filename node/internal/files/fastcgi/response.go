package fastcgi

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"net/http"
	"net/textproto"
	"strconv"
	"strings"
	"sync"

	"github.com/edgeproxy/edgeproxy/internal/wire"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"golang.org/x/net/http/httpguts"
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
	body, rest := &Body{content: wire.SizedReader{From: buf.lines, ErrShort: errShort}, Closer: conn, arrived: out.hasArrived()}, []byte(nil)
	if body.arrived {
		if rest, err = io.ReadAll(buf.lines); err != nil {
			return nil, err
		}
		body.content.From = bytes.NewReader(rest)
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
	res.Body, body.content.Left = body, res.ContentLength
	return res, nil
}

// readHeader returns a response without a body. That can then be read from lines.
func readHeader(out *stdout, lines *bufio.Reader) (*http.Response, error) {
	limit := &io.LimitedReader{R: out, N: maxHeader}
	lines.Reset(limit)
	h, dropped, err := readFields(textproto.NewReader(lines))
	switch {
	case err == nil:
	case out.err != nil && out.err != io.EOF:
		return nil, out.err
	default: // err may quote a cookie
		return nil, fmt.Errorf("the script's header is malformed, or larger than %d KB", maxHeader>>10)
	}
	limit.N = math.MaxInt64
	length, isValid := lengthOf(h)
	if !isValid {
		delete(h, "Content-Length")
		dropped = append(dropped, "Content-Length")
	}
	if dropped != nil {
		forbidCaching(h) // the line may have said "private"
		out.log(fmt.Sprintf("dropped the malformed header line that begins with %.40q; correct the script's call of header()", dropped[0]))
	}
	status, err := statusOf(h)
	dropListed(h)
	for _, name := range [...]string{"Status", "Connection", "Transfer-Encoding", "Trailer"} {
		delete(h, name)
	}
	return &http.Response{StatusCode: status, ProtoMajor: 1, ProtoMinor: 1, Header: h, ContentLength: length}, err
}

// readFields reads a header without its malformed lines, because PHP's header() passes any text. It returns only the
// first word of each of those, since the rest may be a cookie.
func readFields(lines *textproto.Reader) (h http.Header, dropped []string, err error) {
	h = http.Header{}
	for {
		line, err := lines.ReadContinuedLine()
		if line == "" || err != nil {
			return h, dropped, err
		}
		if strings.HasPrefix(line, "HTTP/") { // with PHP's setting cgi.rfc2616_headers
			_, status, _ := strings.Cut(line, " ")
			line = "Status: " + status
		}
		rest := strings.TrimLeftFunc(line, httpguts.IsTokenRune)
		name := strings.TrimSuffix(line, rest)
		value, hasColon := strings.CutPrefix(strings.TrimLeft(rest, " \t"), ":") // RFC 9112, 5.1
		isValid := name != "" && hasColon && httpguts.ValidHeaderFieldValue(value)
		value = textproto.TrimString(value)
		if hasBlank := !strings.HasPrefix(rest, ":"); hasBlank && strings.EqualFold(name, "Status") {
			_, err := parseStatus(value)
			isValid = isValid && err == nil // a repair must not turn a page into a 502
		}
		if isValid {
			h.Add(name, value)
		} else {
			dropped = append(dropped, name)
		}
	}
}

// dropListed deletes the fields that the header Connection lists. It leaves Upgrade, which a 426 must keep.
func dropListed(h http.Header) {
	listed := h["Connection"]
	maps.DeleteFunc(h, func(name string, _ []string) bool {
		return name != "Upgrade" && httpguts.HeaderValuesContainsToken(listed, name)
	})
}

func forbidCaching(h http.Header) {
	maps.DeleteFunc(h, func(name string, _ []string) bool { return httproute.GivesLifetime(name) })
	h.Set("Cache-Control", "private, no-store")
}

func statusOf(h http.Header) (int, error) {
	if h["Status"] == nil && h["Location"] != nil {
		return http.StatusFound, nil
	}
	return parseStatus(cmp.Or(h.Get("Status"), "200"))
}

func parseStatus(value string) (int, error) {
	code, _, _ := strings.Cut(value, " ")
	status, err := strconv.Atoi(code)
	if err != nil || status < 200 || status > 999 {
		return 0, fmt.Errorf("the script sent the invalid status %.20q", code)
	}
	return status, nil
}

// lengthOf returns the Content-Length, or -1 if it is missing or invalid.
func lengthOf(h http.Header) (_ int64, isValid bool) {
	if h["Content-Length"] == nil {
		return -1, true
	}
	length, err := strconv.ParseUint(strings.Join(h["Content-Length"], ","), 10, 63)
	if err != nil {
		return -1, false
	}
	return int64(length), true
}

// Body is the body of a response. Read returns io.EOF only if it is complete.
type Body struct {
	io.Closer
	content wire.SizedReader // Left is -1 if the length is unknown
	arrived bool
}

// HasArrived reports whether no Read has to wait.
func (b *Body) HasArrived() bool { return b.arrived }

// Surplus returns what the script writes after a complete body.
func (b *Body) Surplus() io.Reader { return b.content.From }

func (b *Body) Read(p []byte) (int, error) {
	if b.content.Left < 0 {
		return b.content.From.Read(p)
	}
	return b.content.Read(p)
}
