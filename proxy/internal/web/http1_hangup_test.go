package web_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

func TestHangUpIsNoticedWithin50ms(t *testing.T) {
	for _, leavesAfter := range []time.Duration{0, 20 * time.Millisecond, time.Second} {
		t.Run(leavesAfter.String(), func(t *testing.T) {
			inBubble(t, mesh.Service{}, "", func(r *rig) {
				client := r.connect()
				client.send(get) // the watch must also work after an earlier request
				client.expect(200, 0)
				r.app = func(conn net.Conn, _ *http.Request) { _, _ = io.Copy(io.Discard, conn) }
				client.send(get)
				time.Sleep(leavesAfter)
				r.expectPlaces(1)
				client.conn.Close()
				time.Sleep(max(50*time.Millisecond-leavesAfter, 0))
				r.expectPlaces(0)
			})
		})
	}
}

func TestRequestsThatArriveDuringASlowOneLoseNoByte(t *testing.T) {
	inBubble(t, mesh.Service{}, "", func(r *rig) {
		r.app = func(conn net.Conn, req *http.Request) {
			time.Sleep(time.Second)
			fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nAsked: %s %s\r\n\r\n", req.Method, req.URL)
		}
		client := r.connect()
		client.send("GET /1 HTTP/1.1\nHost: h\n\nGET /2 HTTP/1.1\nHost: h\n\n") // net/http reads the second without the connection
		synctest.Wait()
		go client.send("DELETE /3 HTTP/1.1\nHost: h\n\n")
		for _, want := range []string{"GET /1", "GET /2", "DELETE /3"} {
			if got := client.expect(200, time.Second).Header.Get("Asked"); got != want {
				r.t.Errorf("the app was asked %q, want %q", got, want)
			}
		}
	})
}

func TestSlowUpgradeLosesNoByteThatTheClientSentEarly(t *testing.T) {
	for _, early := range []string{"", "early "} {
		inBubble(t, mesh.Service{}, "", func(r *rig) {
			r.app = func(conn net.Conn, _ *http.Request) {
				time.Sleep(time.Second)
				fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n")
				message := make([]byte, len(early+"late"))
				_, _ = io.ReadFull(conn, message) // the client compares it
				_, _ = conn.Write(message)
				conn.Close()
			}
			client := r.connect()
			defer client.conn.Close()
			client.send("GET / HTTP/1.1\nHost: h\nConnection: Upgrade\nUpgrade: echo\n\n")
			go func() {
				if early != "" {
					client.send(early)
				}
				time.Sleep(2 * time.Second)
				client.send("late")
			}()
			client.expect(101, time.Second)
			echo := make([]byte, len(early+"late"))
			if _, err := io.ReadFull(client.in, echo); err != nil || string(echo) != early+"late" {
				r.t.Errorf("the echo is %q (%v), want %q", echo, err, early+"late")
			}
		})
	}
}
