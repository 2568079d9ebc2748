package admin

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
)

// fixedQueries returns the same rows for every query.
type fixedQueries string

func (q fixedQueries) Query(context.Context, string) (api.QueryAnswer, error) {
	return api.QueryAnswer{Columns: []string{"a"}, Rows: json.RawMessage(q)}, nil
}

// pipeListener is a listener for in-memory connections. They have no buffers, so writes block until
// the client reads.
type pipeListener chan net.Conn

func (p pipeListener) Accept() (net.Conn, error) {
	c, ok := <-p
	if !ok {
		return nil, net.ErrClosed
	}
	return c, nil
}
func (p pipeListener) Close() error   { return nil }
func (p pipeListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 8180} }

// A query counts as running until the client has read the response, or until queryWriteTimeout.
func TestUnreadQueries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rows := `[["` + strings.Repeat("<", 1<<20) + `"]]`
		s := newTestServer(ServerConfig{Token: "secret", Query: fixedQueries(rows).Query}, &fakePOP{})
		ln := make(pipeListener)
		served := make(chan struct{})
		go func() { defer close(served); _ = s.http.Serve(ln) }()
		sendQuery := func() net.Conn {
			client, server := net.Pipe()
			ln <- server
			if _, err := io.WriteString(client, "GET /api/v1/query?sql=x HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer secret\r\n\r\n"); err != nil {
				t.Fatal(err)
			}
			return client
		}
		query := func() (int, []byte) {
			c := sendQuery()
			defer c.Close()
			r, err := http.ReadResponse(bufio.NewReader(c), nil)
			if err != nil {
				t.Fatal(err)
			}
			body, err := io.ReadAll(r.Body)
			if err != nil {
				t.Fatal(err)
			}
			return r.StatusCode, body
		}
		var unread []net.Conn
		for range maxQueries {
			unread = append(unread, sendQuery())
		}
		synctest.Wait()
		if code, body := query(); code != http.StatusServiceUnavailable {
			t.Errorf("with %d unread responses: %d %.100s, want 503", maxQueries, code, body)
		}
		time.Sleep(queryWriteTimeout + time.Second)
		if code, body := query(); code != http.StatusOK || !bytes.Contains(body, []byte(rows)) {
			t.Errorf("after queryWriteTimeout: %d, %d bytes, want 200 and %d", code, len(body), len(rows))
		}
		for _, c := range unread {
			c.Close()
		}
		close(ln)
		_ = s.http.Close()
		<-served
	})
}
