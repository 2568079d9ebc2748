package upstream

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
)

// This file reads the responses of a backend that speaks HTTP/1.
//
// It waits for the whole header, and then lets net/http parse it. That reads as a client does,
// so an http1Reader adds what a proxy needs:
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
		case isNamed(name, "Connection"):
			raw.connection = append(raw.connection, string(bytes.TrimSpace(value)))
		case isNamed(name, "Transfer-Encoding"):
			raw.hasTransferEncoding = true
			continue
		case hasBlank && isNamed(name, "Content-Length"):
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

func isNamed(name []byte, want string) bool {
	return len(name) == len(want) && bytes.EqualFold(name, []byte(want))
}

// parseLength returns the value of a Content-Length, or -1 if it is invalid.
func parseLength(text string) int64 {
	length, err := strconv.ParseUint(text, 10, 63)
	if err != nil {
		return -1
	}
	return int64(length)
}
