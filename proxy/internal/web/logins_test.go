package web_test

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
)

func parseRoutes(t *testing.T, text string) httproute.List {
	list, err := httproute.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return list
}

func TestLoginServerHasTenSeconds(t *testing.T) {
	for _, sent := range []string{"H", "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf"} {
		inBubble(t, mesh.Service{Routes: parseRoutes(t, "/ forward_auth=web/check")}, "", func(r *rig) {
			r.app = func(conn net.Conn, _ *http.Request) { fmt.Fprint(conn, sent) }
			client := r.connect()
			client.send(get)
			client.expect(504, 10*time.Second)
		})
	}
}

func TestOnlyTheStartOfALoginServerAddsToItsTenSeconds(t *testing.T) {
	const second, never = time.Second, time.Hour
	for name, c := range map[string]struct {
		fullFor, startTime time.Duration // the server is first full, and then asleep
		app                func(net.Conn, *http.Request)
		status             int
		after              time.Duration
	}{
		"it starts":                        {0, 15 * second, answerOK, 200, 15 * second},
		"it hangs after its start":         {0, 15 * second, neverRespond, 504, 25 * second},
		"it does not start":                {0, never, answerOK, 503, 40 * second},
		"it falls asleep during the wait":  {3 * second, 15 * second, answerOK, 200, 18 * second},
		"it stays full":                    {never, 0, answerOK, 504, 10 * second},
		"it hangs after a wait for a slot": {6 * second, 0, neverRespond, 504, 10 * second},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, mesh.Service{Routes: parseRoutes(t, "/ forward_auth=web/check"), QueueTimeout: 40 * second}, "", func(r *rig) {
				r.app = c.app
				r.limit(1)
				r.router.Slots.Inherit("a", 1)
				go func() {
					time.Sleep(c.fullFor)
					if c.startTime > 0 {
						r.sleepFor(c.startTime)
					}
					r.router.Slots.Inherit("a", -1)
				}()
				client := r.connect()
				client.send(get)
				client.expect(c.status, c.after)
			})
		})
	}
}

// sleepFor lets the backend sleep, and returns when it is awake again.
func (r *rig) sleepFor(d time.Duration) {
	awake := r.router.Snapshot()
	asleep := *awake
	meshtest.EditBackends(&asleep.Backends, func(all []mesh.Backend) { all[0].Registration = &mesh.Registration{Failing: mesh.Asleep} })
	r.router.Update(&asleep, time.Now())
	time.Sleep(d)
	r.router.Update(awake, time.Now())
}

func TestLogNamesTheAppOfAFailedLoginServer(t *testing.T) {
	inBubble(t, mesh.Service{Routes: parseRoutes(t, "/ forward_auth=web/check")}, "", func(r *rig) {
		r.server.Requests.Configure(r.t.TempDir()+"/requests", time.Hour)
		r.app = func(conn net.Conn, _ *http.Request) { fmt.Fprint(conn, "H") }
		client := r.connect()
		client.send(get)
		client.expect(504, 10*time.Second)
		synctest.Wait()
		all, _ := requestlog.ParseQuery(nil, time.Now().Add(time.Second))
		found, err := r.server.Requests.Search(r.t.Context(), "eu-1", all)
		if err != nil || len(found.Requests) != 1 || !strings.HasSuffix(found.Requests[0].Cause, "the login server is the app web") {
			r.t.Errorf("the log has %+v, %v", found, err)
		}
	})
}

func TestRedirectToALoginPageKeepsItsHostAndIsNoFailure(t *testing.T) {
	const portal = "https://login.example.com/start"
	inBubble(t, mesh.Service{Routes: parseRoutes(t, "/ forward_auth=web/check")}, "", func(r *rig) {
		r.server.Requests.Configure(r.t.TempDir()+"/requests", time.Hour)
		snap := *r.router.Snapshot()
		meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) {
			all[0].Transport = mesh.TransportSpec{TLS: true, Name: "login.example.com"}.Transport()
		})
		r.router.Update(&snap, time.Now())
		r.app = func(conn net.Conn, _ *http.Request) {
			fmt.Fprint(conn, "HTTP/1.1 302 Found\r\nLocation: "+portal+"\r\nContent-Length: 0\r\n\r\n")
		}
		client := r.connect()
		client.send(get)
		if got := client.expect(302, 0).Header.Get("Location"); got != portal {
			r.t.Errorf("the redirect leads to %s", got)
		}
		synctest.Wait()
		all, _ := requestlog.ParseQuery(nil, time.Now().Add(time.Second))
		found, err := r.server.Requests.Search(r.t.Context(), "eu-1", all)
		if err != nil || len(found.Requests) != 1 || found.Requests[0].Failed {
			r.t.Errorf("the log has %+v, %v", found, err)
		}
	})
}

// The rig's site has neither TLS nor routes. It must follow each change of the site wiki, which leads to the same app.
func TestUserHeaderAtAnotherService(t *testing.T) {
	password := `/ to=web request_header="X-User: {user}" user=ann:$2a$04$` + strings.Repeat("a", 53)
	inBubble(t, mesh.Service{}, "", func(r *rig) {
		r.app = func(conn net.Conn, req *http.Request) {
			fmt.Fprintf(conn, "HTTP/1.1 204 No Content\r\nSeen: %s%s\r\n\r\n", req.Header.Get("X-User"), req.Header.Get("X_user"))
		}
		for _, c := range []struct {
			wiki, client string
			passes       bool
		}{
			{"/ to=web", "203.0.113.7", true},
			{password, "203.0.113.7", false},
			{password, "127.0.0.1", false}, // a relay may pass a visitor's headers on, and add none
			{password, "[::1]", false},
			{password, "10.0.0.1", false},
			{"/ to=web", "127.0.0.1", true},
			{"/ to=web forward_auth=sso/ copy_headers=X-User", "127.0.0.1", false},
			{"/ to=web forward_auth=sso/ copy_headers=X-Other", "203.0.113.7", true},
		} {
			snap := *r.router.Snapshot()
			snap.Services, snap.Sites = []mesh.Service{{App: "wiki", Routes: parseRoutes(r.t, c.wiki)}}, map[string][]string{"web": {"wiki"}}
			r.router.Update(&snap, time.Now())
			client := r.connectFrom(c.client)
			client.send("GET / HTTP/1.1\nHost: h\nX-User: root\nx_user: root\n\n")
			if seen := client.expect(204, 0).Header.Get("Seen"); (seen != "") != c.passes {
				r.t.Errorf("with %q, the app gets %q from %s", c.wiki, seen, c.client)
			}
		}
	})
}
