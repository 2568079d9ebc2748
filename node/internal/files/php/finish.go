package php

import (
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/node/internal/files/fastcgi"
)

// Limits for a script after its complete response. docs/reference/php.md states them.
const (
	maxFinishTime = 30 * time.Second
	maxSurplus    = 64 << 10
)

// letScriptFinish keeps conn open after a response that is complete before its script ends. A webhook may respond
// first and then work, and php-fpm aborts a script that writes to a closed connection.
func (s *Site) letScriptFinish(res *http.Response, conn *requestConn) {
	output := res.Body.(*fastcgi.Body)
	if output.HasArrived() || res.ContentLength < 0 {
		return
	}
	body := &earlyBody{site: s, output: output, conn: conn}
	res.Body = body
	if res.ContentLength == 0 {
		res.Body = http.NoBody
		body.readOn()
	}
}

// earlyBody is the body of such a response.
type earlyBody struct {
	site       *Site
	output     *fastcgi.Body
	conn       *requestConn
	isComplete bool
	end        sync.Once // either closes conn or reads on
}

func (b *earlyBody) Read(p []byte) (int, error) {
	if b.isComplete {
		return 0, io.EOF
	}
	n, err := b.output.Read(p)
	if err == io.EOF {
		b.isComplete = true
		b.end.Do(b.readOn)
	}
	return n, err
}

func (b *earlyBody) Close() error {
	b.end.Do(func() { b.conn.Close() })
	return nil
}

// readOn takes the connection from its request, and closes it when the script ends. It does not block.
func (b *earlyBody) readOn() {
	b.conn.detach()
	b.conn.detachTurn()
	b.site.Descriptors.Add(1)
	go func() {
		defer b.site.Descriptors.Add(-1)
		defer b.conn.Close()
		_ = b.conn.SetDeadline(time.Now().Add(maxFinishTime)) // fails only if it is closed
		_, _ = io.CopyN(io.Discard, b.output.Surplus(), maxSurplus)
	}()
}
