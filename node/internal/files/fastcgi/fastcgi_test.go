package fastcgi

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/fcgi"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
)

// output returns the records of a complete response, with padding and error output between its pieces.
func output(text string, pieceSize int) (all []byte) {
	for piece := range slices.Chunk([]byte(text), pieceSize) {
		record := append(appendRecord(nil, typeStdout, piece), 0, 0, 0)
		record[6] = 3
		all = appendRecord(append(all, record...), typeStderr, []byte("a notice"))
	}
	return appendRecord(all, typeEnd, make([]byte, 8))
}

// read returns the status and the body of a response.
func read(t *testing.T, records io.Reader) (string, error) {
	logged := 0
	res, err := ReadResponse(io.NopCloser(records), http.MethodGet, func(text string) {
		if logged += len(text); logged > maxLogged {
			t.Fatalf("%d bytes were logged", logged)
		}
	})
	if err != nil {
		return "", err
	}
	body, err := io.ReadAll(res.Body)
	if err == nil && res.ContentLength >= 0 && res.ContentLength != int64(len(body)) {
		t.Fatalf("a complete body has %d of %d bytes", len(body), res.ContentLength)
	}
	return fmt.Sprintf("%d %s", res.StatusCode, body), err
}

func TestResponses(t *testing.T) {
	for text, want := range map[string]string{
		"Status: 422 No\r\n\r\nbody":                     "422 body",
		"Location: /a\n\n":                               "302 ",
		"Status: 304\n\nbody":                            "304 ",
		"Content-Length: 2\n\nbody":                      "200 bo",
		"Content-Length: 5\n\nbody":                      "less than its Content-Length",
		"Content-Length: -1\n\n":                         "200 ",
		"HTTP/1.1 404 Not Found\n\nbody":                 "404 body",
		"Status: 101\n\n":                                "invalid status",
		"A: 1\n":                                         "malformed",
		"A: " + strings.Repeat("x", 60<<10) + "\n\nbody": "200 body",
		"A: " + strings.Repeat("x", maxHeader) + "\n\n":  "larger than 64 KB",
	} {
		got, err := read(t, bytes.NewReader(output(text, 7)))
		if err == nil && got != want || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%.40q gives %q and %v, want %q", text, got, err, want)
		}
	}
}

func TestMalformedLineIsLoggedAndForbidsCaching(t *testing.T) {
	for _, line := range []string{"Cache-Control private", "Cache Control: private", "Set-Cookie id=secret", ": secret", "B: secret\x01", "Content-Length:",
		"Status : OK", "status\t: 101"} {
		text, logged := "Cache-Control: s-maxage=9\nCDN-Cache-Control: max-age=9\n"+line+"\nA: 1\n\nbody", ""
		res, err := ReadResponse(io.NopCloser(bytes.NewReader(output(text, 50))), http.MethodGet, func(text string) { logged += text })
		if err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		if got := fmt.Sprint(res.Header); got != "map[A:[1] Cache-Control:[private, no-store] Content-Length:[4]]" {
			t.Errorf("%q gives the header %s", line, got)
		}
		if !strings.Contains(logged, "malformed") || strings.Contains(logged, "secret") {
			t.Errorf("%q is logged as %q", line, logged)
		}
	}
}

func TestHeaderLosesBlanksAndTheFieldsOfOneHop(t *testing.T) {
	text := "Status : 426\nSet-Cookie \t: a=1\nContent-Length : 2\nConnection: close, upgrade, x-worker\nX-Worker: 3\nUpgrade: websocket\n\nbody"
	res, err := ReadResponse(io.NopCloser(bytes.NewReader(output(text, 50))), http.MethodGet, func(string) {})
	if err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(res.StatusCode, res.Header); got != "426 map[Content-Length:[2] Set-Cookie:[a=1] Upgrade:[websocket]]" {
		t.Error(got)
	}
}

// FuzzReadResponse: the result does not depend on how bytes arrive, and a cut response is never complete.
func FuzzReadResponse(f *testing.F) {
	for cut := range uint16(60) {
		f.Add(output("Status: 404\nContent-Length: 4\n\nbody", 9), uint8(cut), cut)
	}
	f.Fuzz(func(t *testing.T, data []byte, pieceSize uint8, cut uint16) {
		atOnce, err := read(t, bytes.NewReader(data))
		if slowly, slowErr := read(t, iotest.OneByteReader(bytes.NewReader(data))); err == nil && (slowErr != nil || slowly != atOnce) {
			t.Errorf("%q at once, but %q and %v byte by byte", atOnce, slowly, slowErr)
		}
		records := output("A: 1\r\n\r\n"+string(data), int(pieceSize)+1)
		if got, err := read(t, bytes.NewReader(records)); err != nil || got != "200 "+string(data) {
			t.Errorf("the body %q gives %q and %v", data, got, err)
		}
		if got, err := read(t, bytes.NewReader(records[:max(len(records)-1-int(cut), 0)])); err == nil {
			t.Errorf("a cut response is complete: %q", got)
		}
	})
}

// connect returns a connection that waits in the backlog of a Unix socket.
func connect(t *testing.T) (net.Listener, net.Conn) {
	dir, _ := os.MkdirTemp("", "s") // the path must be short
	ln, err := net.Listen("unix", dir+"/s")
	if err != nil {
		t.Fatal(err)
	}
	conn, err := net.Dial("unix", dir+"/s")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close(); ln.Close(); os.Remove(dir) })
	return ln, conn
}

func TestAnotherServerReadsALargeRequest(t *testing.T) {
	ln, conn := connect(t)
	go fcgi.Serve(ln, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		size, _ := io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, len(r.Header.Get("A")), len(r.Header.Get("B")), size)
	}))
	long := strings.Repeat("x", 40000)
	head, _ := Head([]Variable{{"REQUEST_METHOD", "PUT"}, {"SERVER_PROTOCOL", "HTTP/1.1"}, {"HTTP_A", long}, {"HTTP_B", long}})
	if err := Begin(conn, head); err != nil {
		t.Fatal(err)
	}
	go WriteBody(conn, strings.NewReader(long+long))
	if got, err := read(t, conn); got != "200 40000 40000 80000" {
		t.Error(got, err)
	}
	if _, err := Head([]Variable{{"HTTP_A", long + long}}); err == nil {
		t.Error("a variable spans two records")
	}
}

func TestBeginFailsOnlyIfTheWorkerHasNotReadTheHead(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux reports unread data")
	}
	head, _ := Head([]Variable{{"A", "1"}})
	for _, size := range []int{1, len(head) - 1, len(head)} {
		ln, conn := connect(t)
		go func() {
			if worker, err := ln.Accept(); err == nil {
				_, _ = io.ReadFull(worker, make([]byte, size))
				worker.Close()
			}
		}()
		if err := Begin(conn, head); (err == nil) != (size == len(head)) {
			t.Errorf("the worker has read %d of %d bytes: %v", size, len(head), err)
		}
	}
}
