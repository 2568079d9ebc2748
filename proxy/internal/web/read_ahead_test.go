package web_test

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

func TestBufferedResponseGetsAFileOnlyWhenItsClientSlowsDown(t *testing.T) {
	const size, part = 5 << 20, 256 << 10
	inBubble(t, buffering, "", func(r *rig) {
		r.app = func(conn net.Conn, _ *http.Request) {
			fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n", size)
			time.Sleep(time.Second) // a pause of the app does not count against the client
			_, _ = conn.Write(bytes.Repeat([]byte("12345"), size/5))
		}
		client := r.connect()
		client.send(get)
		res, err := http.ReadResponse(client.in, nil)
		if err != nil {
			r.t.Fatal(err)
		}
		var got bytes.Buffer
		for range 16 { // 125 MB a second
			_, _ = io.CopyN(&got, res.Body, part) // the comparison below shows a failure
			time.Sleep(2 * time.Millisecond)
			if inFiles := r.store.Stats().Bytes; inFiles != 0 {
				r.t.Fatalf("after %d bytes, a fast client has %d in a file", got.Len(), inFiles)
			}
		}
		r.expectPlaces(1)
		time.Sleep(200 * time.Millisecond)
		r.expectPlaces(0)
		if r.store.Stats().Bytes == 0 {
			r.t.Error("a client that has paused has no file")
		}
		if _, err := got.ReadFrom(res.Body); err != nil || !bytes.Equal(got.Bytes(), bytes.Repeat([]byte("12345"), size/5)) {
			r.t.Errorf("the client has got %d of %d bytes, or other ones: %v", got.Len(), size, err)
		}
	})
}

func TestFastDownloadFreesASlotThatIsWanted(t *testing.T) {
	const size, part = 3 << 20, 128 << 10
	inBubble(t, buffering, "", func(r *rig) {
		r.limit(1)
		r.app = func(conn net.Conn, _ *http.Request) {
			r.app = answerOK
			fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", size, make([]byte, size))
		}
		first, second := r.connect(), r.connect()
		first.send(get)
		for read := 0; read < size-part; read += part { // 62 MB a second, for 46 ms
			if read == size/2 {
				second.send(get)
			}
			_, _ = first.in.Discard(part) // if it fails, the second request comes too late
			time.Sleep(2 * time.Millisecond)
		}
		if n := r.arrived.Load(); n != 2 {
			r.t.Errorf("%d requests have reached the app before the first client had its response, want 2", n)
		}
		second.expect(200, 0)
		first.conn.Close()
	})
}

func TestCacheGetsAResponseWhoseClientLeavesAtOnce(t *testing.T) {
	const size = 200 << 10
	inBubble(t, mesh.Service{Cache: true}, "", func(r *rig) {
		r.server.Cache.SetLimit(64 << 20)
		r.app = func(conn net.Conn, _ *http.Request) {
			fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\nCache-Control: public, max-age=60\r\nContent-Length: %d\r\n\r\n%s", size, make([]byte, size))
		}
		first, second := r.connect(), r.connect()
		first.send(get)
		_, _ = first.in.Discard(1000) // a failure shows below
		first.conn.Close()
		r.expectPlaces(0)
		second.send(get)
		if res := second.expect(200, 0); res.ContentLength != size || r.arrived.Load() != 1 {
			r.t.Errorf("the second client has got %d bytes with the status %q", res.ContentLength, res.Header.Get("Cache-Status"))
		}
	})
}

func TestBufferedResponseIsCutIfItBreaksAheadOfASlowClient(t *testing.T) {
	inBubble(t, buffering, "", func(r *rig) {
		r.app = func(conn net.Conn, _ *http.Request) {
			fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s", 2<<20, make([]byte, 1<<20))
			conn.Close()
		}
		client := r.connect()
		client.send(get)
		time.Sleep(time.Second)
		r.expectPlaces(0)
		client.expect(0, 0)
	})
}
