package web_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/internal/web"
)

// callRig is a rig with a gRPC server behind a link, and a client of HTTP/2.
type callRig struct {
	*rig
	client *web.Client
	calls  *http.ClientConn
	lines  chan *line // the server's connections that have got a call, in order
}

// line is the server's end of a connection. What it sends can be held up.
type line struct {
	net.Conn
	outage sync.WaitGroup
}

func (l *line) Write(b []byte) (int, error) {
	l.outage.Wait()
	return l.Conn.Write(b)
}

func (l *line) failFor(d time.Duration) { l.outage.Go(func() { time.Sleep(d) }) }

// serveCall sends its header at once, and its status after the time in the path.
func serveCall(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", r.Header.Get("Content-Type"))
	w.(http.Flusher).Flush()
	length, _ := time.ParseDuration(r.URL.Path[1:])
	time.Sleep(length)
	w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
}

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

func (r callRig) serveLine(conn net.Conn) {
	l := &line{Conn: conn}
	report := sync.OnceFunc(func() { r.lines <- l })
	server := &http.Server{Protocols: new(http.Protocols), Handler: http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		report()
		serveCall(w, req)
	})}
	server.Protocols.SetUnencryptedHTTP2(true)
	_ = server.Serve(&oneConn{l})
}

func withCalls(t *testing.T, test func(callRig)) {
	inBubble(t, mesh.Service{}, "us-1", func(base *rig) {
		r := callRig{rig: base, lines: make(chan *line, 10)}
		r.site = r.server.NewSite(mesh.Service{App: "web", HTTP: mesh.H2C})
		r.serveConn = r.serveLine
		conn, client := r.accept("203.0.113.7")
		defer conn.Close()
		transport := &http.Transport{Protocols: new(http.Protocols),
			DialContext: func(context.Context, string, string) (net.Conn, error) { return conn, nil }}
		transport.Protocols.SetUnencryptedHTTP2(true)
		calls, err := transport.NewClientConn(context.Background(), "http", "h:80")
		if err != nil {
			r.t.Fatal(err)
		}
		r.client, r.calls = client, calls
		test(r)
	})
}

// call begins a call without a deadline. The channel gets its gRPC status, or "reset".
func (r callRig) call(contentType string, length time.Duration) <-chan string {
	req, _ := http.NewRequest(http.MethodPost, fmt.Sprint("http://h/", length), nil)
	req.Header.Set("Content-Type", contentType)
	status := make(chan string, 1)
	go func() {
		res, err := r.calls.RoundTrip(req)
		if err == nil {
			defer res.Body.Close()
			_, err = io.Copy(io.Discard, res.Body)
		}
		if err != nil {
			status <- "reset"
			return
		}
		status <- res.Trailer.Get("Grpc-Status")
	}()
	return status
}

const grpc = "application/grpc+proto"

func (r callRig) expectServedAtOnce(when string) {
	r.t.Helper()
	began := time.Now()
	if status := <-r.call(grpc, 0); status != "0" || time.Since(began) > 0 || len(r.lines) != 1 {
		r.t.Errorf("%s: status %q after %v with %d working connections, want 0 at once with one", when, status, time.Since(began), len(r.lines))
	}
}

// The first 50 s of this test lie within one epoch, whose end would give new connections too.
func TestVanishedConnectionGetsNoNewCalls(t *testing.T) {
	withCalls(t, func(r callRig) {
		var open []<-chan string
		for range 2 {
			open = append(open, r.call(grpc, 10*time.Minute))
			time.Sleep(12 * time.Second)
			r.expectServedAtOnce("beside a quiet stream")
			(<-r.lines).failFor(5 * time.Minute)
			for range 2 {
				open = append(open, r.call(grpc, 0))
				time.Sleep(6 * time.Second)
			}
			r.expectServedAtOnce("in the outage")
		}
		for i, call := range open {
			if status := <-call; status != "0" {
				r.t.Errorf("call %d has not outlasted the outage: status %q", i, status)
			}
		}
	})
}

func TestCutCallEndsAsUnavailable(t *testing.T) {
	all := func(web.Route) bool { return true }
	for cause, cut := range map[string]func(callRig){
		"crash":        func(r callRig) { (<-r.lines).Close() },
		"drain":        func(r callRig) { r.client.EndStreams(all) },
		"operator":     func(r callRig) { r.client.End(all) },
		"idle timeout": func(callRig) {},
	} {
		for contentType, want := range map[string]string{grpc: "14", "application/grpc-web": "reset", "text/event-stream": "reset"} {
			withCalls(t, func(r callRig) {
				call := r.call(contentType, 90*time.Minute)
				time.Sleep(5 * time.Second)
				cut(r)
				if status := <-call; status != want {
					r.t.Errorf("%s, %s: status %q, want %q", cause, contentType, status, want)
				}
			})
		}
	}
}
