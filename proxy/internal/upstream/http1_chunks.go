package upstream

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"
)

// net/http ignores Transfer-Encoding in HTTP/1.0, and with a blank before its colon. Some such servers send chunks,
// whose sizes would reach the client as a part of the body. Others send a plain body. Only the body tells which.

// maxSizeLine limits the line with the size of a chunk.
const maxSizeLine = 256

var errChunks = errors.New("the response is in chunks, but has HTTP/1.0 or a blank before the colon of Transfer-Encoding")

// refuseChunks returns a response whose Transfer-Encoding was ignored, or an error if its body begins with a chunk.
func refuseChunks(res *http.Response) (*http.Response, error) {
	res.Close = true // chunks may follow the end of the body
	if res.Body == http.NoBody {
		return res, nil
	}
	body := bufio.NewReader(res.Body)
	if err := checkNoChunk(body, res.ContentLength); err != nil && err != io.EOF {
		return nil, err
	}
	res.Body = io.NopCloser(body)
	return res, nil
}

// checkNoChunk returns errChunks if a body begins with a line that has a size, that many bytes, and CR LF. It waits
// only while the bytes so far could be a chunk. The line alone decides if the chunk does not fit into the buffer, or if
// its size is length, the Content-Length: the body then ends inside the chunk.
func checkNoChunk(body *bufio.Reader, length int64) error {
	var line []byte
	var size int64
	for !bytes.HasSuffix(line, []byte("\r\n")) {
		var err error
		if line, err = body.Peek(len(line) + 1); err != nil {
			return err
		}
		if size = parseSize(string(line)); size < 0 {
			return nil
		}
		if size == length && bytes.HasSuffix(line, []byte("\r")) { // a body of 2 bytes ends before the LF
			return errChunks
		}
	}
	end := len(line) + int(size)
	chunk, err := body.Peek(min(end+len("\r\n"), body.Size()))
	if err != nil {
		return err
	}
	if isLonger := len(chunk) < end+len("\r\n"); isLonger || string(chunk[end:]) == "\r\n" {
		return errChunks
	}
	return nil
}

// parseSize returns the size in the first line of a chunk, or in its beginning. It returns -1 for any other text.
func parseSize(line string) int64 {
	line = strings.TrimSuffix(line, "\r\n")
	if len(line) > maxSizeLine || strings.HasSuffix(line, "\n") {
		return -1
	}
	digits, _, _ := strings.Cut(line, ";") // an extension may follow
	size, err := strconv.ParseUint(strings.TrimRight(digits, " \t\r"), 16, 30)
	if err != nil {
		return -1
	}
	return int64(size)
}
