// Package fastcgi sends one request to php-fpm over one connection.
//
//	head, err := fastcgi.Head(variables)
//	err = fastcgi.Begin(conn, head)  // after an error no script has run
//	go fastcgi.WriteBody(conn, body) // a script may write before it reads
//	res, err := fastcgi.ReadResponse(conn, method, logError)
//
// No connection is pooled, because a worker serves no other client while its connection is open. The caller connects,
// and ends any wait by closing the connection.
package fastcgi

import (
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"net"
	"slices"
)

// The types of records.
const (
	typeBegin  = 1
	typeEnd    = 3
	typeParams = 4
	typeStdin  = 5
	typeStdout = 6
	typeStderr = 7
)

const (
	version    = 1
	requestID  = 1
	responder  = 1 // the role
	headerSize = 8 // of a record
	maxContent = math.MaxUint16
	pieceSize  = 32 << 10
)

func appendRecord(to []byte, kind byte, content []byte) []byte {
	to = append(to, version, kind, 0, requestID, byte(len(content)>>8), byte(len(content)), 0, 0)
	return append(to, content...)
}

func appendLength(to []byte, text string) []byte {
	if len(text) < 1<<7 {
		return append(to, byte(len(text)))
	}
	return binary.BigEndian.AppendUint32(to, uint32(len(text))|1<<31)
}

// Variable is an entry of $_SERVER.
type Variable struct{ Name, Value string }

// Head returns the records that begin a request. It returns an error if a variable does not fit into one record,
// because php-fpm cannot read it from two.
func Head(variables []Variable) ([]byte, error) {
	head := appendRecord(make([]byte, 0, 1024), typeBegin, []byte{0, responder, 0, 0, 0, 0, 0, 0})
	pairs := make([]byte, 0, 1024)
	for _, v := range variables {
		size := 4 + 4 + len(v.Name) + len(v.Value)
		if size > maxContent {
			return nil, fmt.Errorf("the variable %.64s is larger than 64 KB", v.Name)
		}
		if len(pairs)+size > maxContent {
			head, pairs = appendRecord(head, typeParams, pairs), pairs[:0]
		}
		pairs = appendLength(appendLength(pairs, v.Name), v.Value)
		pairs = append(append(pairs, v.Name...), v.Value...)
	}
	return appendRecord(appendRecord(head, typeParams, pairs), typeParams, nil), nil
}

// Begin sends the result of Head. At a Unix socket of Linux it also waits until a worker has read it. An error means
// that no script has run, unless the caller has closed conn.
func Begin(conn net.Conn, head []byte) error {
	if _, err := conn.Write(head); err != nil {
		return err
	}
	return awaitWorker(conn)
}

// BeginUpload is Begin for a request with a body. It holds the last record back until a worker is there. Otherwise a
// request that is cancelled while it waits would still run, with an empty body. It then calls awaitBody, whose
// error also keeps the script from running.
func BeginUpload(conn net.Conn, head []byte, awaitBody func() error) error {
	last := len(head) - headerSize
	if err := Begin(conn, head[:last]); err != nil {
		return err
	}
	if err := awaitBody(); err != nil {
		return err
	}
	_, err := conn.Write(head[last:])
	return err
}

// WriteBody sends a body, which may be nil. It closes conn if it cannot read all of it. It ignores a failed write,
// because a script may respond without reading.
func WriteBody(conn io.WriteCloser, body io.Reader) {
	if body != nil {
		w := &stdin{conn: conn}
		if _, err := io.Copy(w, body); w.failed {
			return
		} else if err != nil {
			conn.Close()
			return
		}
	}
	_, _ = conn.Write(appendRecord(nil, typeStdin, nil))
}

// stdin writes a body as records.
type stdin struct {
	conn   io.Writer
	record []byte
	failed bool
}

func (w *stdin) Write(p []byte) (int, error) {
	for piece := range slices.Chunk(p, pieceSize) {
		w.record = appendRecord(w.record[:0], typeStdin, piece)
		if _, err := w.conn.Write(w.record); err != nil {
			w.failed = true
			return 0, err
		}
	}
	return len(p), nil
}
