package proxy

import (
	"context"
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

// TestH2CBackendResetsEveryStream: the request is sent again, also without a length, but not for ever.
func TestH2CBackendResetsEveryStream(t *testing.T) {
	for code, tries := range map[http2.ErrCode]int32{http2.ErrCodeProtocol: 2, http2.ErrCodeRefusedStream: 10} {
		t.Run(code.String(), func(t *testing.T) { testResetStreams(t, code, tries) })
	}
}

func testResetStreams(t *testing.T, code http2.ErrCode, tries int32) {
	ln := listen(t)
	defer ln.Close()
	var requests atomic.Int32
	go func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			context.AfterFunc(t.Context(), func() { conn.Close() })
			go resetStreams(conn, code, &requests)
		}
	}()
	r := startSites(t, setup{targets: []target{{id: "a", app: "web", addr: ln.Addr().(*net.TCPAddr).AddrPort()}}}, h2cSite())
	r.browser(t, "HTTP/2.0").do(t, http.MethodPost, "/", unsized("order")).expect(t, http.StatusBadGateway, "")
	if n := requests.Load(); n != tries {
		t.Errorf("the request was sent %d times, want %d", n, tries)
	}
}

func resetStreams(conn net.Conn, code http2.ErrCode, requests *atomic.Int32) {
	defer conn.Close()
	_, err := io.CopyN(io.Discard, conn, int64(len(http2.ClientPreface)))
	frames := http2.NewFramer(conn, conn)
	if err == nil {
		err = frames.WriteSettings()
	}
	for err == nil {
		var f http2.Frame
		if f, err = frames.ReadFrame(); err == nil && f.Header().Type == http2.FrameHeaders {
			requests.Add(1)
			if code == http2.ErrCodeRefusedStream {
				err = frames.WriteGoAway(0, http2.ErrCodeNo, nil)
			} else {
				err = frames.WriteRSTStream(f.Header().StreamID, code)
			}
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
