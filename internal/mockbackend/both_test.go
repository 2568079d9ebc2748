package mockbackend

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// withBoth runs answer with the client's end of a connection to a Both, in virtual time.
func withBoth(t *testing.T, answer func(t *testing.T, c net.Conn, r *bufio.Reader)) {
	synctest.Test(t, func(t *testing.T) {
		b, err := NewBoth(Config{ID: "eu-node-1", Region: "eu"})
		if err != nil {
			t.Fatal(err)
		}
		client, server := net.Pipe()
		done := make(chan struct{})
		go func() {
			defer close(done)
			b.serveConn(server)
			server.Close()
		}()
		answer(t, client, bufio.NewReader(client))
		client.Close()
		<-done
	})
}

func send(t *testing.T, c net.Conn, text string) {
	t.Helper()
	if text == "" {
		return // net.Pipe has even that wait for a reader
	}
	if _, err := io.WriteString(c, text); err != nil {
		t.Fatal(err)
	}
}

// TestBothHTTP checks that an HTTP client gets HTTP, even if it sends slowly.
func TestBothHTTP(t *testing.T) {
	for _, tc := range []struct {
		name, request string
		status        int
		body          string // its beginning
		keep          bool
	}{
		{"1.1", "GET / HTTP/1.1\r\nHost: x\r\n\r\n", 200, "Backend: eu-node-1\nRegion: eu\n", true},
		{"1.0", "GET /health HTTP/1.0\r\n\r\n", 200, "OK - eu-node-1 (eu)\n", false},
		{"HEAD", "HEAD / HTTP/1.1\r\nHost: x\r\n\r\n", 200, "", true},
		{"POST", "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\nhi", 405, "", true},
	} {
		for name, pause := range map[string]time.Duration{"": 0, " in pieces": time.Second} {
			t.Run(tc.name+name, func(t *testing.T) {
				withBoth(t, func(t *testing.T, c net.Conn, r *bufio.Reader) {
					for range 2 { // requests
						for i := range len(tc.request) {
							if 0 < i && i < 5 {
								time.Sleep(pause) // virtual
							}
							send(t, c, tc.request[i:i+1])
						}
						method, _, _ := strings.Cut(tc.request, " ")
						resp, err := http.ReadResponse(r, &http.Request{Method: method})
						if err != nil {
							t.Fatal(err)
						}
						body, err := io.ReadAll(resp.Body)
						if err != nil || resp.StatusCode != tc.status || !strings.HasPrefix(string(body), tc.body) || resp.Close == tc.keep {
							t.Errorf("%+v, body %q, %v", resp, body, err)
						}
						if !tc.keep {
							break
						}
					}
				})
			})
		}
	}
}

// TestBothTCP checks that all other clients get the answers of TCP: at once if they send something,
// and otherwise after a second.
func TestBothTCP(t *testing.T) {
	for _, tc := range []struct {
		first, rest string // before and after the greeting
		after       time.Duration
	}{
		{"", "hello\n", greetingDelay},
		{"hello\n", "", 0},
		{"GETTING on\n", "", 0},
		{"GE", "E\n", methodTimeout},
	} {
		t.Run(fmt.Sprintf("%q", tc.first), func(t *testing.T) {
			withBoth(t, func(t *testing.T, c net.Conn, r *bufio.Reader) {
				began := time.Now()
				send(t, c, tc.first)
				if got := line(t, r); got != "Backend: eu-node-1 | Region: eu | Your IP: pipe\n" || time.Since(began) != tc.after {
					t.Errorf("greeting %q after %s, want it after %s", got, time.Since(began), tc.after)
				}
				send(t, c, tc.rest)
				if got, want := line(t, r), "[eu-node-1] Echo: "+tc.first+tc.rest; got != want {
					t.Errorf("answer %q, want %q", got, want)
				}
			})
		})
	}
}

// TestBothServe checks that connections of both kinds are counted, and end with Serve.
func TestBothServe(t *testing.T) {
	b, err := NewBoth(Config{ID: "eu-node-1"})
	if err != nil {
		t.Fatal(err)
	}
	addr, end := serve(t, b)
	for _, first := range []string{"hello\n", "GET /health HTTP/1.1\r\nHost: x\r\n\r\n"} {
		c, r := dial(t, addr)
		fmt.Fprint(c, first)
		line(t, r) // the greeting, or the status
		line(t, r) // the echo, or a header: the request has been counted
	}
	if b.Accepted() != 2 || b.Open() != 2 || b.Requests() != 2 {
		t.Errorf("accepted %d, open %d, requests %d; want 2 of each", b.Accepted(), b.Open(), b.Requests())
	}
	end()
}
