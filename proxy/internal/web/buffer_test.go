package web_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

var buffering = mesh.Service{Buffer: true}

// expectPlaces waits until nothing moves, and checks the number of places that are taken at the backend.
func (r *rig) expectPlaces(want int64) {
	r.t.Helper()
	synctest.Wait()
	if n := r.router.Slots.Get("a").Connections(); n != want {
		r.t.Errorf("%d places are taken, want %d", n, want)
	}
}

// sendChunk sends a chunk of a body. An empty one ends it.
func (c client) sendChunk(size int) { c.send(fmt.Sprintf("%x\n%s\n", size, strings.Repeat("x", size))) }

const chunkedPost = "POST / HTTP/1.1\nHost: h\nTransfer-Encoding: chunked\n"

func TestUploadTakesItsPlaceWhenItIsWhole(t *testing.T) {
	for _, c := range []struct {
		name, header   string
		size           int
		places, length int64 // before its last chunk, and as the app is told
	}{
		{"short", "", 10, 0, 10},
		{"in a file", "", 1 << 20, 0, 1 << 20},
		{"beyond the limit", "", 3 << 20, 1, -1},
		{"offers an upgrade", "Connection: Upgrade\nUpgrade: h2c\n", 10, 0, 10},
		{"tus", "Tus-Resumable: 1.0.0\n", 10, 1, -1},
		{"resumable", "Upload-Complete: ?0\n", 10, 1, -1},
		{"incremental", "Incremental: ?1;a=b\n", 10, 1, -1},
		{"not incremental", "Incremental: ?0\n", 10, 0, 10},
		{"gRPC", "Content-Type: application/grpc-web+proto\n", 10, 1, -1},
	} {
		t.Run(c.name, func(t *testing.T) {
			inBubble(t, buffering, "", func(r *rig) {
				r.app = func(conn net.Conn, req *http.Request) {
					if n, _ := io.Copy(io.Discard, req.Body); n != int64(c.size) || req.ContentLength != c.length {
						r.t.Errorf("%d bytes with the length %d", n, req.ContentLength)
					}
					answerOK(conn, req)
				}
				client := r.connect()
				client.send(chunkedPost + c.header + "\n")
				client.sendChunk(c.size)
				r.expectPlaces(c.places)
				client.sendChunk(0)
				client.expect(200, 0)
			})
		})
	}
}

func TestUploadThatBreaksOffNeverReachesTheApp(t *testing.T) {
	inBubble(t, buffering, "", func(r *rig) {
		left, paused := r.connect(), r.connect()
		for _, c := range []client{left, paused} {
			c.send(chunkedPost + "\n")
			c.sendChunk(1 << 20)
		}
		left.conn.Close()
		paused.expect(408, 30*time.Second)
		if n := r.dials.Load(); n != 0 {
			r.t.Errorf("%d connections to the app", n)
		}
	})
}

func TestAnswerFreesItsPlaceWhenTheAppHasFinished(t *testing.T) {
	for _, c := range []struct {
		name, header string
		size         int
		places       int64
	}{
		{"short", "", 3000, 0},
		{"in memory", "", 50_000, 0},
		{"in a file", "", 1 << 20, 0},
		{"beyond the limit", "", 3 << 20, 1},
		{"incremental", "Incremental: ?1\r\n", 1 << 20, 1},
		{"buffering off", "X-Accel-Buffering: No\r\n", 1 << 20, 1},
		{"buffering on", "X-Accel-Buffering: yes\r\n", 1 << 20, 0},
		{"short video", "Content-Type: video/mp4\r\n", 1 << 20, 0},
		{"MJPEG", "Content-Type: Multipart/X-Mixed-Replace; boundary=x\r\n", 1 << 20, 1},
		{"events", "Content-Type: text/event-stream\r\n", 1 << 20, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			inBubble(t, buffering, "", func(r *rig) {
				r.app = func(conn net.Conn, _ *http.Request) {
					fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\n%sContent-Length: %d\r\n\r\n%s", c.header, c.size, make([]byte, c.size))
				}
				client := r.connect()
				client.send(get)
				time.Sleep(5 * time.Millisecond) // the client proves slow
				r.expectPlaces(c.places)
				client.expect(200, 0)
			})
		})
	}
}

func TestBufferedAnswerIsPassedOnAtOnceAndCutIfItBreaks(t *testing.T) {
	inBubble(t, buffering, "", func(r *rig) {
		r.app = func(conn net.Conn, _ *http.Request) {
			fmt.Fprint(conn, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nfirst\r\n")
			time.Sleep(time.Minute)
			conn.Close()
		}
		client, began := r.connect(), time.Now()
		client.send(get)
		res, err := http.ReadResponse(client.in, nil)
		if err != nil {
			r.t.Fatal(err)
		}
		if _, err := io.CopyN(io.Discard, res.Body, 5); err != nil || time.Since(began) > 0 {
			r.t.Errorf("the first piece came after %v: %v", time.Since(began), err)
		}
		if _, err := io.ReadAll(res.Body); err == nil {
			r.t.Error("the answer looks complete")
		}
	})
}

func TestAnswerTimeoutBoundsOnlyTheWaitForTheHeader(t *testing.T) {
	inBubble(t, mesh.Service{AnswerTimeout: 10 * time.Second}, "", func(r *rig) {
		r.app = func(conn net.Conn, req *http.Request) {
			if _, _ = io.Copy(io.Discard, req.Body); req.Method == http.MethodGet {
				return
			}
			fmt.Fprint(conn, "HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n")
			time.Sleep(time.Minute)
			fmt.Fprint(conn, "x")
		}
		c := r.connect()
		c.send(chunkedPost + "\n")
		time.Sleep(time.Minute)
		c.sendChunk(0)
		c.expect(200, time.Minute)
		c.send(get)
		c.expect(504, 10*time.Second)
	})
}

func TestEarlyAnswerEndsIfTheAppDoesNotRead(t *testing.T) {
	inBubble(t, buffering, "", func(r *rig) {
		r.app = func(conn net.Conn, _ *http.Request) {
			fmt.Fprint(conn, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n")
			time.Sleep(time.Hour)
			conn.Close()
		}
		c := r.connect()
		c.send(chunkedPost + "\n")
		c.sendChunk(1 << 20)
		c.sendChunk(0)
		c.expect(200, 3*time.Second)
		r.expectPlaces(0)
	})
}

func TestTimesOfClientsChangeWhileThePortServes(t *testing.T) {
	inBubble(t, mesh.Service{}, "", func(r *rig) {
		r.connect().conn.Close()
		settings := *r.server.Settings()
		settings.ClientIdle, settings.BodyTimeout = 620*time.Second, 5*time.Minute
		r.server.Configure(settings)
		c := r.connect()
		c.send(get)
		c.expect(200, 0)
		c.expect(0, 620*time.Second)
		c = r.connect()
		c.send("POST / HTTP/1.1\nHost: h\nContent-Length: 9\n\nhalf")
		c.expect(408, 5*time.Minute)
	})
}

func TestWhichRequestsShareAConnection(t *testing.T) {
	const post = "POST / HTTP/1.1\nHost: h\nContent-Length: 0\n\n"
	for _, c := range []struct {
		reuse         mesh.Reuse
		first, second string
		status        int // of the first answer
		dials         int64
	}{
		{"", get, post, 200, 1},
		{mesh.ReuseSafe, get, get, 200, 1},
		{mesh.ReuseSafe, get, post, 200, 2},
		{mesh.ReuseNever, get, get, 200, 2},
		{"", get, get, 204, 2},
		{"", get, get, 304, 1},
		{"", "HEAD / HTTP/1.1\nHost: h\n\n", get, 200, 2},
		{"", "GET / HTTP/1.1\nHost: h\nAuthorization: Basic eDp5\n\n", get, 200, 1},
		{"", "GET / HTTP/1.1\nHost: h\nAuthorization: negotiate eDp5\n\n", get, 200, 2},
		{"", "GET / HTTP/1.1\nHost: h\nAuthorization: Basic eDp5\nAuthorization: NTLM eDp5\n\n", get, 200, 2},
	} {
		inBubble(t, mesh.Service{Reuse: c.reuse}, "", func(r *rig) {
			r.app = func(conn net.Conn, _ *http.Request) {
				fmt.Fprintf(conn, "HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n", c.status)
			}
			client := r.connect()
			for _, request := range []string{c.first, c.second} {
				client.send(request)
				client.expect(c.status, 0)
			}
			if n := r.dials.Load(); n != c.dials {
				r.t.Errorf("%+v: %d connections", c, n)
			}
		})
	}
}

func TestDownloadHasSmallPiecesOnlyIfItIsOneOfManySlowOnes(t *testing.T) {
	inBubble(t, mesh.Service{}, "", func(r *rig) {
		body := make([]byte, 4<<20)
		r.app = func(conn net.Conn, _ *http.Request) {
			fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n", len(body))
			_, _ = conn.Write(body)
		}
		download := func(size int) (largestWrite int) {
			c, piece := r.connect(), make([]byte, 64<<10)
			for c.send(get); size > 0; {
				n, err := c.conn.Read(piece)
				if err != nil {
					r.t.Fatal(err)
				}
				size, largestWrite = size-n, max(largestWrite, n)
			}
			synctest.Wait()
			return largestWrite
		}
		alone := download(100_000)
		for range 70 {
			download(1000)
		}
		if slow, fast := download(100_000), download(2<<20); alone < 16<<10 || slow > 4<<10 || fast < 16<<10 {
			r.t.Errorf("writes of %d bytes alone, %d among many, and %d for a fast client", alone, slow, fast)
		}
	})
}

func TestPausedPlayerIsBufferedOnlyForAWaitingRequest(t *testing.T) {
	before := limits
	defer func() { limits = before }()
	limits.Body, limits.Client = limits.Disk, limits.Disk
	const size = 5 << 20
	for _, head := range []string{"206 Partial Content", "200 OK\r\nContent-Type: Video/mp4", "200 OK\r\nContent-Type: audio/ogg"} {
		inBubble(t, buffering, "", func(r *rig) {
			row := []any{"a", "web", "eu", "192.0.2.1", int64(80), nil, nil, int64(1), int64(1), nil} // with one place
			r.router.Update(mesh.NewSnapshot(r.router.Snapshot().Self, mesh.Rows{Backends: [][]any{row}}, nil), time.Now())
			settings := *r.server.Settings()
			settings.BackendWait = 5 * time.Second
			r.server.Configure(settings)
			var sent atomic.Int64
			r.app = func(conn net.Conn, _ *http.Request) {
				fmt.Fprintf(conn, "HTTP/1.1 %s\r\nContent-Length: %d\r\n\r\n", head, size)
				for piece := range slices.Chunk(make([]byte, size), 32<<10) {
					n, _ := conn.Write(piece)
					sent.Add(int64(n))
				}
			}
			play := func() (client, io.Reader) {
				c := r.connect()
				c.send(get)
				res, err := http.ReadResponse(c.in, nil)
				if err != nil || res.ContentLength != size {
					r.t.Fatalf("%s: %v, %v", head, res, err)
				}
				time.Sleep(time.Minute)
				return c, res.Body
			}
			_, film := play()
			_, _ = io.CopyN(io.Discard, film, 1<<20)
			if r.expectPlaces(1); sent.Load()>>20 != 3 {
				r.t.Errorf("%s: the app has sent %d bytes, and the player has read 1 MB", head, sent.Load())
			}
			second, _ := play()
			second.conn.Close()
			r.expectPlaces(0)
			if n, err := io.Copy(io.Discard, film); n != size-1<<20 || err != nil {
				r.t.Errorf("%s: the rest has %d bytes: %v", head, n, err)
			}
		})
	}
}

func TestPausedPlayerLeavesABackendWithoutLimit(t *testing.T) {
	before := limits
	defer func() { limits = before }()
	limits.Body, limits.Client = limits.Disk, limits.Disk
	for name, event := range map[string]func(*rig){
		"for a request that waits in the app": func(r *rig) {
			c := r.connect()
			c.send(get)
			go io.Copy(io.Discard, c.in)
		},
		"that is removed": func(r *rig) {
			r.router.Update(mesh.NewSnapshot(r.router.Snapshot().Self, mesh.Rows{}, nil), time.Now())
		},
		"after an upgrade": func(r *rig) { close(r.rested) },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, buffering, "", func(r *rig) {
				worker, film := make(chan bool, 1), make([]byte, 3<<20)
				r.app = func(conn net.Conn, _ *http.Request) {
					worker <- true
					fmt.Fprintf(conn, "HTTP/1.1 206 Partial Content\r\nContent-Length: %d\r\n\r\n%s", len(film), film)
					time.Sleep(time.Millisecond) // the POP stores the last piece before the next answer ends the stall
					<-worker
				}
				player := r.connect()
				defer player.conn.Close()
				player.send(get)
				time.Sleep(time.Minute)
				r.expectPlaces(1)
				event(r)
				time.Sleep(3 * time.Second)
				r.expectPlaces(0)
			})
		})
	}
}
