package php

import (
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/node/internal/files/fileserver"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
)

// maxCancelledTime is how long the client's POP keeps the slot of a cancelled request.
const maxCancelledTime = 30 * time.Second

// ServeHTTP implements http.Handler. If the worker dies, it breaks the connection, as an app would.
func (s *Site) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Header[httpmsg.FileGuarded] != nil { // that POP lacks the option yet, and would cache a user's page as a file
		fileserver.Fail(w, http.StatusServiceUnavailable)
		return
	}
	control := http.NewResponseController(w)
	if r.ContentLength != 0 { // a script may respond before it reads, and may leave a rest
		_ = control.EnableFullDuplex() // HTTP/2 always has it
		w.Header().Set("Connection", "close")
	}
	ctx, cancel := s.outliveClient(r.Context(), r.ContentLength > maxShortBody)
	defer cancel()
	res, err := s.respond(r.Context(), r.WithContext(ctx))
	if err == nil {
		defer res.Body.Close()
		defer context.AfterFunc(r.Context(), cancel)()
		err = writeResponse(flushingWriter{w, control}, res)
	}
	if err != nil {
		if hasLeft := r.Context().Err() != nil || errors.Is(err, context.Canceled); !hasLeft {
			s.Log.Warn().Err(err).Str("backend", s.Backend.ID).Str("request_id", r.Header.Get("X-Request-Id")).Msg("a PHP request failed")
		}
		panic(http.ErrAbortHandler)
	}
}

// outliveClient returns the context of a script. A worker does not notice that its client has left, so with a hard
// limit the client's POP must learn when it is free. And the end of a long body may still be on its way to php-fpm.
func (s *Site) outliveClient(client context.Context, hasLongBody bool) (context.Context, context.CancelFunc) {
	if s.Backend.HardLimit == 0 && !hasLongBody {
		return context.WithCancel(client)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(client))
	context.AfterFunc(client, func() {
		loops.Sleep(ctx, maxCancelledTime)
		cancel()
	})
	return ctx, cancel
}

func writeResponse(w flushingWriter, res *http.Response) error {
	w.Header()["Content-Type"] = nil // otherwise net/http guesses one
	maps.Copy(w.Header(), res.Header)
	w.WriteHeader(res.StatusCode)
	var body io.Reader = res.Body
	if res.ContentLength < 0 {
		_ = w.control.Flush() // if it fails, so does the next write
	} else {
		body = io.LimitReader(body, res.ContentLength) // a short one gets a short buffer
	}
	_, err := io.Copy(w, body)
	return err
}

// flushingWriter sends each piece at once, because a script may stream.
type flushingWriter struct {
	http.ResponseWriter
	control *http.ResponseController
}

func (w flushingWriter) Write(p []byte) (int, error) {
	n, err := w.ResponseWriter.Write(p)
	if err != nil {
		return n, err
	}
	return n, w.control.Flush()
}
