package spool_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/internal/spool"
)

// oneConn is a listener that accepts one connection.
type oneConn struct{ conn net.Conn }

func (*oneConn) Addr() net.Addr { return nil }
func (*oneConn) Close() error   { return nil }

func (l *oneConn) Accept() (conn net.Conn, err error) {
	if conn, l.conn = l.conn, nil; conn == nil {
		err = net.ErrClosed
	}
	return conn, err
}

// stream is one direction of a request.
type stream struct {
	to   io.WriteCloser
	from io.Reader
}

// openStreams returns the bodies of a request and of its response, which have no length.
func openStreams(t *testing.T, protocols *http.Protocols) map[string]stream {
	clientEnd, serverEnd := net.Pipe()
	t.Cleanup(func() {
		clientEnd.Close()
		time.Sleep(time.Second) // virtual time, in which the server lingers after a body that was not read to its end
	})
	upload, toUpload := io.Pipe()
	download, toDownload := io.Pipe()
	received, isRead := make(chan io.Reader, 1), t.Context().Done()
	server := &http.Server{Protocols: protocols, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		control := http.NewResponseController(w)
		_ = control.EnableFullDuplex()
		received <- r.Body
		for piece := make([]byte, 9); control.Flush() == nil; {
			n, err := download.Read(piece)
			if err != nil {
				break
			}
			_, _ = w.Write(piece[:n])
		}
		<-isRead
	})}
	go func() { _ = server.Serve(&oneConn{serverEnd}) }()
	transport := &http.Transport{Protocols: protocols, DialContext: func(context.Context, string, string) (net.Conn, error) { return clientEnd, nil }}
	res, err := (&http.Client{Transport: transport}).Post("http://app/", "application/grpc", upload)
	if err != nil {
		t.Fatal(err)
	}
	return map[string]stream{"request": {toUpload, <-received}, "response": {toDownload, res.Body}}
}

// Go does not promise that an empty read waits. If it no longer did, idle streams would silently hold their buffers again.
func TestAwaitWaitsInTheBodiesOfNetHTTP(t *testing.T) {
	for version, enable := range map[string]func(*http.Protocols, bool){"1.1": (*http.Protocols).SetHTTP1, "2": (*http.Protocols).SetUnencryptedHTTP2} {
		synctest.Test(t, func(t *testing.T) {
			protocols := new(http.Protocols)
			enable(protocols, true)
			for name, s := range openStreams(t, protocols) {
				defer s.to.Close()
				for _, message := range []string{"one", "two"} {
					var hasReturned atomic.Bool
					go func() { hasReturned.Store(spool.Await(s.from) == nil) }()
					synctest.Wait()
					isEarly := hasReturned.Load()
					_, _ = io.WriteString(s.to, message)
					synctest.Wait()
					got := make([]byte, len(message))
					if _, err := io.ReadFull(s.from, got); isEarly || !hasReturned.Load() || string(got) != message {
						t.Errorf("HTTP/%s, %s: returned early: %t, at all: %t; then read %q, %v", version, name, isEarly, hasReturned.Load(), got, err)
					}
				}
			}
		})
	}
}

func TestCopyStreamCopiesFromAReaderThatDoesNotWait(t *testing.T) {
	var got strings.Builder
	want := strings.Repeat("message ", 10_000)
	if err := spool.CopyStream(&got, strings.NewReader(want)); err != nil || got.String() != want {
		t.Errorf("%d of %d bytes, %v", got.Len(), len(want), err)
	}
}
