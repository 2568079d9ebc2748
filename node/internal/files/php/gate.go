package php

import (
	"context"
	"net"
	"net/http"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/proxy/backlog"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
	"golang.org/x/sys/unix"
)

const (
	hangUpInterval = 100 * time.Millisecond // between two checks of an upload that waits
	pollHalfClose  = 0x2000                 // POLLRDHUP of Linux; on other systems nothing waits
)

type connKey struct{}

// WithConn is the ConnContext of a server that calls Site.ServeHTTP.
func WithConn(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, conn)
}

// looksLikeCheck reports whether a request has the headers of a health check. A visitor can send the same user
// agent, but its POP adds headers. A route may remove some, for example to hide addresses from the app.
func looksLikeCheck(r *http.Request) bool {
	isVisitor := r.Header["X-Forwarded-For"] != nil || r.Header["X-Request-Id"] != nil || r.Header["Edgeproxy-Pop"] != nil
	return !isVisitor && r.UserAgent() == "edgeproxy-health"
}

// gateFor returns nil for a health check or a probe, which must not count as a lost client.
func (s *Site) gateFor(r *http.Request) *backlog.Gate {
	if looksLikeCheck(r) || r.Header[httpmsg.CheckHeader] != nil {
		return nil
	}
	return s.Gate
}

// awaitTurn waits at the gate of php-fpm. It returns an error if the client leaves.
func awaitTurn(client context.Context, gate *backlog.Gate, hasBody bool) (backlog.Turn, error) {
	var beforeWait func()
	if conn, atPort := client.Value(connKey{}).(syscall.Conn); atPort && hasBody { // net/http notices a close only after the body
		ctx, cancel := context.WithCancel(client)
		defer cancel()
		client, beforeWait = ctx, func() { go cancelOnHangUp(ctx, cancel, conn) }
	}
	turn, err := gate.Enter(client, beforeWait)
	turn.ReportWait(client)
	return turn, err
}

// cancelOnHangUp calls cancel when the peer has closed conn. It reads nothing, and returns when ctx ends.
func cancelOnHangUp(ctx context.Context, cancel func(), conn syscall.Conn) {
	raw, err := conn.SyscallConn()
	for err == nil && loops.Sleep(ctx, hangUpInterval) {
		err = raw.Control(func(fd uintptr) {
			if n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: pollHalfClose}}, 0); n > 0 {
				cancel()
			}
		})
	}
}
