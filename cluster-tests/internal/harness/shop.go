package harness

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"
)

// Shop is a mesh whose default listeners serve the site web. Its app hangs up on /checkout, breaks off its answer
// to /cut, echoes the request for /echo, and hangs up on /held when Release is closed.
type Shop struct {
	*Mesh
	Held, Release chan struct{}
}

// PlanShop returns a shop whose POPs have not started.
func PlanShop(t *testing.T, pops int, env ...string) *Shop {
	env = append(env, "EDGEPROXY_APP=web", "EDGEPROXY_HTTP_ADDR=off", "EDGEPROXY_TRUSTED_FORWARDERS=127.0.0.0/8")
	return &Shop{PlanMesh(t, pops, env...), make(chan struct{}), make(chan struct{})}
}

func (s *Shop) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch path, _, _ := strings.Cut(r.URL.Path[1:], "/"); path {
	case "held":
		close(s.Held)
		<-s.Release
	case "cut":
		w.Header().Set("Content-Length", "100")
		w.(http.Flusher).Flush()
	case "echo":
		if conn, _, err := w.(http.Hijacker).Hijack(); err == nil {
			fmt.Fprintf(conn, "%s %s\r\n\r\n", r.Method, r.RequestURI)
			conn.Close()
		}
	case "slow":
		<-time.After(200 * time.Millisecond)
		return
	case "checkout":
	default:
		return
	}
	panic(http.ErrAbortHandler)
}

// Open starts the POPs, and waits until each serves the site.
func (s *Shop) Open(t *testing.T) {
	s.Start(t)
	s.POPs[0].MustRun(t, "service", "add", "web", "--http", "--mode", "tcp")
	s.POPs[0].MustRun(t, "backend", "add", "web-1", "--app", "web", "--region", "eu", "--addr", StartWebApp(t, "web-1", s.ServeHTTP))
	for _, p := range s.POPs {
		v := NewVisitor(t, p.Listen, false)
		p.WaitFor(t, func() error { return v.Check("http://www.example.com/", "", "200", "for=203.0.113.7") })
	}
}

// PostTo sends a POST for target as it is, from the client 203.0.113.7. It returns the request ID of the answer.
func PostTo(t *testing.T, p *POP, target string) (id string) {
	conn, err := net.Dial("tcp", p.ListenAddr())
	if err != nil {
		t.Error(err)
		return ""
	}
	defer conn.Close()
	fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: www.example.com\r\nX-Forwarded-For: 203.0.113.7\r\nCookie: secret\r\nUser-Agent: tester\u009b\r\n"+
		"Referer: https://search.example/find?secret\r\nConnection: close\r\nContent-Length: 6\r\n\r\nsecret", target)
	answer, _ := io.ReadAll(conn)
	if _, id, _ = strings.Cut(string(answer), "X-Request-Id: "); len(id) < 32 {
		t.Errorf("no request ID in %q", answer)
		return ""
	}
	return id[:32]
}

// Browse sends n requests to each POP.
func (s *Shop) Browse(t *testing.T, n int) {
	var visitors sync.WaitGroup
	for _, p := range s.POPs {
		v := NewVisitor(t, p.Listen, false)
		visitors.Go(func() {
			for i := 0; i < n && !t.Failed(); i++ {
				if err := v.Check(fmt.Sprint("http://www.example.com/products/", i%10), "", "200"); err != nil {
					t.Error(err)
				}
			}
		})
	}
	visitors.Wait()
}
