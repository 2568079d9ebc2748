package proxy

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
	"golang.org/x/net/http2"
)

func h2cSite() mesh.Service {
	service := site("web")
	service.HTTP = mesh.H2C
	return service
}

// TestH2CBackendEndsFirst: a gRPC client that keeps its side open gets the status of the call.
func TestH2CBackendEndsFirst(t *testing.T) {
	backend := webBackend(t, "a", func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.CopyN(w, r.Body, 2)
		w.(http.Flusher).Flush()
		w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
	})
	r := startSites(t, setup{targets: []target{backend}}, h2cSite())
	open, end := io.Pipe()
	defer end.Close()
	res, err := r.browser(t, "HTTP/2.0").open(t, http.MethodPost, "/", struct {
		io.Reader
		io.Closer
	}{io.MultiReader(strings.NewReader("hi"), open), open})
	readAnswer(res, err).expect(t, http.StatusOK, "hi")
	if got := res.Trailer.Get("Grpc-Status"); got != "0" {
		t.Errorf("status %q, want 0", got)
	}
}

// TestH2CBackendRefusesAnOpenCall: gRPC reads a status in the header only if that header also ends the stream.
func TestH2CBackendRefusesAnOpenCall(t *testing.T) {
	backend := webBackend(t, "a", func(w http.ResponseWriter, _ *http.Request) {
		w.Header()["Content-Length"] = nil // the client then knows the length only if the header ends the stream
		w.Header().Set("Content-Type", "application/grpc")
		w.Header().Set("Grpc-Status", "16")
	})
	b := startSites(t, setup{targets: []target{backend}}, h2cSite()).browser(t, "HTTP/2.0")
	for range 50 {
		open, end := io.Pipe()
		defer end.Close()
		res, err := b.open(t, http.MethodPost, "/", open, "Content-Type", "application/grpc")
		readAnswer(res, err).expect(t, http.StatusOK, "")
		if res.Header.Get("Grpc-Status") != "16" || res.ContentLength != 0 {
			t.Fatalf("header %v and length %d, want the status 16 in a header that ends the stream", res.Header, res.ContentLength)
		}
	}
}

// TestH2CBackendDoesNotProcessACall: a call whose client waits for the answer goes to the next backend, unless the
// first one has found it malformed.
func TestH2CBackendDoesNotProcessACall(t *testing.T) {
	for name, c := range map[string]struct {
		refuse        func(frames *http2.Framer, stream uint32) error
		tries, status int
	}{
		"GOAWAY":    {func(f *http2.Framer, _ uint32) error { return f.WriteGoAway(0, http2.ErrCodeNo, nil) }, 3, 200},
		"refused":   {func(f *http2.Framer, id uint32) error { return f.WriteRSTStream(id, http2.ErrCodeRefusedStream) }, 3, 200},
		"malformed": {func(f *http2.Framer, id uint32) error { return f.WriteRSTStream(id, http2.ErrCodeProtocol) }, 1, 502},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var messages atomic.Int32
			refusing := scriptedBackend(t, func(conn net.Conn, _ *bufio.Reader) {
				refuseMessages(conn, func(frames *http2.Framer, stream uint32) error { messages.Add(1); return c.refuse(frames, stream) })
			})
			echo := webBackend(t, "b", func(w http.ResponseWriter, r *http.Request) { _, _ = io.CopyN(w, r.Body, 2) })
			r := startSites(t, setup{targets: []target{refusing, echo.at(1)}}, h2cSite())
			open, end := io.Pipe()
			defer end.Close()
			got := r.browser(t, "HTTP/2.0").do(t, http.MethodPost, "/", struct {
				io.Reader
				io.Closer
			}{io.MultiReader(strings.NewReader("hi"), open), open})
			if got.status != c.status || c.status == 200 && got.text != "hi" || int(messages.Load()) != c.tries {
				t.Errorf("%d %q after %d tries at the first backend", got.status, got.text, messages.Load())
			}
		})
	}
}

// TestH2CRefusalCountsAfterAnotherStreamsReset: only the call that the backend has found malformed fails.
func TestH2CRefusalCountsAfterAnotherStreamsReset(t *testing.T) {
	var messages atomic.Int32
	refusing := scriptedBackend(t, func(conn net.Conn, _ *bufio.Reader) {
		refuseMessages(conn, func(frames *http2.Framer, stream uint32) error {
			if messages.Add(1) > 1 {
				return frames.WriteRSTStream(stream, http2.ErrCodeRefusedStream)
			}
			const otherStream = 1001
			return errors.Join(frames.WriteRSTStream(otherStream, http2.ErrCodeProtocol), frames.WriteRSTStream(stream, http2.ErrCodeRefusedStream))
		})
	})
	r := startSites(t, setup{targets: []target{refusing, webBackend(t, "b", saying("done")).at(1)}}, h2cSite())
	r.browser(t, "HTTP/2.0").do(t, http.MethodPost, "/", strings.NewReader("hi")).expect(t, 200, "done")
}

// refuseMessages plays an h2c server that calls refuse for each DATA frame.
func refuseMessages(conn net.Conn, refuse func(frames *http2.Framer, stream uint32) error) {
	_, err := io.CopyN(io.Discard, conn, int64(len(http2.ClientPreface)))
	frames := http2.NewFramer(conn, conn)
	if err == nil {
		err = frames.WriteSettings()
	}
	for err == nil {
		var f http2.Frame
		if f, err = frames.ReadFrame(); err == nil && f.Header().Type == http2.FrameData {
			err = refuse(frames, f.Header().StreamID)
		}
	}
}

// TestBrokenAnswerResetsHTTP10: such a client would take a normal close for the end of the answer.
func TestBrokenAnswerResetsHTTP10(t *testing.T) {
	backend := webBackend(t, "a", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "the first half")
		w.(http.Flusher).Flush()
		panic(http.ErrAbortHandler)
	})
	r := startSites(t, setup{targets: []target{backend}}, plainSite)
	sendRaw(t, r.addr, "GET / HTTP/1.0\n\n").expect(t, 0, "reset")
}
