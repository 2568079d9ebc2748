package fileserver

import (
	"bytes"
	"io"
	"net/http"
	"strconv"

	"github.com/edgeproxy/edgeproxy/internal/wire"
)

// RoundTrip implements http.RoundTripper for the clients of this POP, and never fails. The request must have at most
// one range. The body of a whole file from Memory has the methods Bytes and Gzipped.
func (d Dir) RoundTrip(r *http.Request) (*http.Response, error) {
	if res := d.repeat(r); res != nil {
		return res, nil
	}
	return d.respond(r, nil), nil
}

// Hide returns the 404 for a request, with a reason for the operator.
func (d Dir) Hide(r *http.Request, reason string) *http.Response {
	return d.respond(r, hiddenError(reason))
}

// respond returns the refusal for err, or if that is nil the file of a request.
func (d Dir) respond(r *http.Request, err error) *http.Response {
	d.guarded = true
	w := &recorder{res: http.Response{ProtoMajor: 1, ProtoMinor: 1, Header: make(http.Header, 8), Body: http.NoBody}}
	if err == nil {
		err = d.record(w, r)
	}
	if err != nil {
		d.refuse(w, r, err)
	}
	if w.Len() > 0 {
		w.Header().Set("Content-Length", strconv.Itoa(w.Len()))
		w.res.Body, w.res.ContentLength = io.NopCloser(&w.Buffer), int64(w.Len())
	}
	return &w.res
}

// record gives w the answer with a file. It lets net/http answer a HEAD, and adds the body that this announces.
func (d Dir) record(w *recorder, r *http.Request) error {
	found, err := d.find(w.Header(), r)
	if err != nil {
		return err
	}
	defer found.Close()
	content, err := d.Memory.open(found)
	if err != nil {
		return err
	}
	d.serve(w, &http.Request{Method: http.MethodHead, Header: r.Header}, found, content)
	_, isKept := content.(*keptReader)
	switch res := &w.res; {
	case r.Method == http.MethodHead || res.StatusCode > http.StatusPartialContent:
		content.Close()
	case res.StatusCode == http.StatusOK && isKept:
		res.Body, res.ContentLength = content, found.info.Size()
		d.remember(r, found, res.Header)
	default:
		res.ContentLength, _ = strconv.ParseInt(res.Header.Get("Content-Length"), 10, 64)
		// ServeContent has set that header, and has moved to the start.
		res.Body = &section{wire.SizedReader{From: content, Left: res.ContentLength, ErrShort: io.ErrUnexpectedEOF}, content}
	}
	return nil
}

// recorder is an http.ResponseWriter for a header, and for the text of an error.
type recorder struct {
	bytes.Buffer
	res http.Response
}

func (w *recorder) Header() http.Header { return w.res.Header }

func (w *recorder) WriteHeader(status int) { w.res.StatusCode = status }

// section is a range of a file. Reading it fails if the file has shrunk.
type section struct {
	wire.SizedReader
	io.Closer
}
