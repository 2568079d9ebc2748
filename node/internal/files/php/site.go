// Package php serves a directory whose scripts php-fpm runs.
//
//	site := &php.Site{Backend: b, Dir: dir, Dialer: d, Log: log}
//	res, err := site.RoundTrip(r) // for a client of this process
//	site.ServeHTTP(w, r)          // at the backend's port
//
// Package fileserver chooses the script or the file, and package fastcgi speaks to php-fpm. The client's POP has set
// the headers that name the client. Package httpmsg has the others that the two exchange.
package php

import (
	"context"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/files/fastcgi"
	"github.com/edgeproxy/edgeproxy/node/internal/files/fileserver"
	"github.com/edgeproxy/edgeproxy/proxy/backlog"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
	"github.com/rs/zerolog"
)

const (
	connectTimeout = 2 * time.Second
	maxAttempts    = 3 // to find a worker that reads the request, while a reload ends the old ones
)

// Dialer connects to the address of php-fpm.
type Dialer interface {
	DialPHP(ctx context.Context, addr string) (net.Conn, error)
}

// Site serves one backend with the option php.
type Site struct {
	Backend   *mesh.Backend
	Dir       fileserver.Dir
	Dialer    Dialer
	CheckPath string          // of the backend's health check
	Gate      *backlog.Gate   // of php-fpm; may be nil
	Log       *zerolog.Logger // for the error output of scripts

	Descriptors *atomic.Int64 // counts the connections that outlast their requests
}

// RoundTrip implements http.RoundTripper. An error means that a script may have run. The request needs its RequestURI.
func (s *Site) RoundTrip(r *http.Request) (*http.Response, error) { return s.respond(r.Context(), r) }

// respond is RoundTrip for a request whose context may outlive its client.
func (s *Site) respond(client context.Context, r *http.Request) (*http.Response, error) {
	script, res := s.Dir.ScriptOrFile(withOneRange(r))
	if script == nil {
		return s.checkFile(r, res), nil
	}
	guard := s.guardOf(r, script.GuardReason, script.Implied)
	if guard == missing {
		return s.Dir.Hide(r, script.GuardReason), nil
	}
	res, err := s.run(client, r, script)
	if err != nil {
		return nil, err
	}
	if script.Implied != "" {
		res.Header.Set(httpmsg.FileImplied, script.Implied)
	}
	guard.mark(res.Header)
	return res, nil
}

// checkFile returns the response for a file, or 404 if that lacks its guard.
func (s *Site) checkFile(r *http.Request, res *http.Response) *http.Response {
	guardReason, implied := res.Header.Get(httpmsg.FileNeedsGuard), fileserver.ImpliedFile(r)
	guard := s.guardOf(r, guardReason, implied)
	if guard == missing {
		res.Body.Close()
		return s.Dir.Hide(r, guardReason)
	}
	if implied != "" && res.StatusCode < http.StatusBadRequest {
		res.Header.Set(httpmsg.FileImplied, implied)
	}
	guard.mark(res.Header)
	return res
}

// withOneRange returns a request for the whole file in place of one for several ranges.
func withOneRange(r *http.Request) *http.Request {
	if strings.Contains(r.Header.Get("Range"), ",") {
		r = new(*r)
		r.Header = maps.Clone(r.Header)
		delete(r.Header, "Range")
	}
	return r
}

// run returns the response of a script, or a refusal if that has not run.
func (s *Site) run(client context.Context, r *http.Request, script *fileserver.Script) (*http.Response, error) {
	head, err := fastcgi.Head(variables(r, script))
	switch {
	case slices.Contains(r.Header[httpmsg.FileClosed], script.Implied):
		return refusal(http.StatusForbidden, "a route closes this script"), nil
	case r.ContentLength < 0:
		return refusal(http.StatusLengthRequired, "PHP needs the length of the body; send Content-Length, or give the service --buffer"), nil
	case err != nil:
		return refusal(http.StatusRequestHeaderFieldsTooLarge, err.Error()), nil
	case s.gateFor(r).IsFull():
		return refusal(http.StatusServiceUnavailable, "PHP is overloaded, and the proxy has no memory for more requests"), nil
	}
	turn, err := awaitTurn(client, s.gateFor(r), r.ContentLength > 0)
	if err != nil {
		return nil, err
	}
	body := newUpload(r)
	conn, err := s.begin(r.Context(), client, &turn, head, body)
	if err != nil {
		return unsent(r, err)
	}
	if body != nil {
		go fastcgi.WriteBody(conn, body)
	} else {
		fastcgi.WriteBody(conn, nil)
	}
	id := r.Header.Get("X-Request-Id")
	res, err := fastcgi.ReadResponse(conn, r.Method, func(text string) {
		s.Log.Warn().Str("backend", s.Backend.ID).Str("request_id", id).Str("text", text).Msg("PHP reports an error")
	})
	if err != nil {
		conn.Close()
		return nil, err
	}
	turn.Responded()
	for _, name := range [...]string{httpmsg.FileUnsent, httpmsg.FileImplied, httpmsg.FileHidden, httpmsg.FileNeedsGuard} {
		delete(res.Header, name)
	}
	if r.Method != http.MethodHead {
		s.letScriptFinish(res, conn)
	}
	return res, nil
}

// begin returns a connection whose worker has got the head of a request. It is closed when ctx ends.
func (s *Site) begin(ctx, client context.Context, turn *backlog.Turn, head []byte, body *upload) (*requestConn, error) {
	sendHead := fastcgi.Begin
	if body != nil {
		sendHead = func(conn net.Conn, head []byte) error { return fastcgi.BeginUpload(conn, head, body.await) }
	}
	for attempt := 1; ; attempt++ {
		connecting, cancel := context.WithTimeout(ctx, connectTimeout)
		socket, err := s.Dialer.DialPHP(connecting, s.Backend.PHP)
		cancel()
		if attempt == 1 {
			turn.Dialed(err)
		}
		if err != nil {
			return nil, err
		}
		conn := &requestConn{socket, context.AfterFunc(ctx, func() { socket.Close() }), context.AfterFunc(client, turn.Left)}
		if err = sendHead(socket, head); err == nil {
			return conn, nil
		}
		conn.Close()
		if attempt == maxAttempts || ctx.Err() != nil || err == errNoBody {
			return nil, err
		}
	}
}

// requestConn is a connection that ends with the context of its request.
type requestConn struct {
	net.Conn
	detach, detachTurn func() bool
}

func (c requestConn) Close() error {
	c.detach()
	c.detachTurn()
	return c.Conn.Close()
}

// unsent returns the result for a request that php-fpm has not taken.
func unsent(r *http.Request, cause error) (*http.Response, error) {
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	if cause == errNoBody { // php-fpm is not to blame
		return nil, cause
	}
	res := refusal(http.StatusServiceUnavailable, "PHP is not available")
	res.Header.Set(httpmsg.FileUnsent, "php-fpm: "+cause.Error())
	return res, nil
}

// refusal returns an error page that no cache keeps.
func refusal(status int, reason string) *http.Response {
	text := strconv.Itoa(status) + " " + http.StatusText(status) + ": " + reason + ".\n"
	h := http.Header{"Cache-Control": {"no-store"}, "Content-Type": {"text/plain; charset=utf-8"}, "Content-Length": {strconv.Itoa(len(text))}}
	return &http.Response{StatusCode: status, ProtoMajor: 1, ProtoMinor: 1, Header: h,
		ContentLength: int64(len(text)), Body: io.NopCloser(strings.NewReader(text))}
}
