package fastcgi

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"strings"
)

// maxLogged is the limit for the error output of one request, in bytes.
const maxLogged = 8 << 10

var (
	errCut      = errors.New("php-fpm closed the connection before the script had ended; see its log")
	errProtocol = errors.New("the address of --php does not speak FastCGI")
	errRejected = errors.New("php-fpm rejected the request")
)

// record is the header of a record.
type record struct {
	kind             byte
	content, padding int
}

func recordOf(header []byte) record {
	return record{header[1], int(binary.BigEndian.Uint16(header[4:])), int(header[6])}
}

// stdout reads the output of a script. It returns io.EOF only after the record that ends the request.
type stdout struct {
	in       *bufio.Reader
	unread   record // what is left of the current record
	logError func(text string)
	logged   int
	err      error
}

func (o *stdout) Read(p []byte) (int, error) {
	for o.err == nil && (o.unread.kind != typeStdout || o.unread.content == 0) {
		o.err = o.nextRecord()
	}
	if o.err != nil {
		return 0, o.err
	}
	n, err := o.in.Read(p[:min(len(p), o.unread.content)])
	if o.unread.content -= n; err != nil {
		o.err = errCut
	}
	return n, o.err
}

// nextRecord skips the rest of the current record, and begins the next one.
func (o *stdout) nextRecord() error {
	_, skipErr := o.in.Discard(o.unread.content + o.unread.padding)
	header, err := o.in.Peek(headerSize)
	if skipErr != nil || err != nil {
		return errCut
	}
	if header[0] != version || binary.BigEndian.Uint16(header[2:]) != requestID {
		return errProtocol
	}
	o.unread = recordOf(header)
	_, _ = o.in.Discard(headerSize) // it is in the buffer
	switch o.unread.kind {
	case typeStdout:
		return nil
	case typeStderr:
		o.logRecord()
		return nil
	case typeEnd:
		return o.readEnd()
	}
	return errProtocol
}

func (o *stdout) logRecord() {
	content, _ := o.in.Peek(min(o.unread.content, maxLogged-o.logged)) // the next record reports an error
	o.log(string(content))
}

// log passes on as much of a text as the limit allows.
func (o *stdout) log(text string) {
	text = text[:min(len(text), maxLogged-o.logged)]
	o.logged += len(text)
	if text := strings.TrimSpace(text); text != "" {
		o.logError(text)
	}
}

// readEnd returns io.EOF if the request is complete.
func (o *stdout) readEnd() error {
	const size, protocolStatus = 8, 4
	switch content, err := o.in.Peek(size); {
	case err != nil:
		return errCut
	case content[protocolStatus] != 0:
		return errRejected
	}
	return io.EOF
}

// hasArrived reports whether the end of the request is in the buffer.
func (o *stdout) hasArrived() bool {
	rest, _ := o.in.Peek(o.in.Buffered())
	for r := o.unread; r.kind != typeEnd; {
		size := r.content + r.padding
		if len(rest) < size+headerSize {
			return false
		}
		r, rest = recordOf(rest[size:]), rest[size+headerSize:]
	}
	return true
}
