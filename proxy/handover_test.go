package proxy

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/rs/zerolog"
)

// TestGiveAway passes the listeners from one server to the next, with different kinds
// of relays, while clients connect all the time. No client is refused or reset,
// whichever queue it waits in, and open connections stay.
func TestGiveAway(t *testing.T) {
	needs.Slow(t)
	b := newBackend(t, echo)
	router := route.NewRouter(affinity.NewAddresses(0, 0))
	router.Update(snapshot(t, b.targets()), time.Now())
	type generation struct {
		srv *Server
		ln  *net.TCPListener
		end context.CancelFunc
	}
	var serving sync.WaitGroup
	defer serving.Wait()
	serve := func(relay Relay, ln *net.TCPListener, siblings ...*net.TCPListener) generation {
		g := generation{srv: New(Config{Relay: relay, Drain: time.Hour}, router, fakeGeo{}, zerolog.Nop()), ln: ln}
		ctx, end := context.WithCancel(context.Background())
		g.end = end
		serving.Go(func() {
			if err := g.srv.Serve(ctx, ln, App(""), siblings...); err != nil {
				t.Error(err)
			}
		})
		<-g.srv.Serving(ln)
		return g
	}
	ln := listen(t)
	addr := ln.Addr().String()
	current := serve(Reactor, ln)

	var clients sync.WaitGroup
	var visits atomic.Int64
	stop := make(chan struct{})
	for range 8 {
		clients.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				c, err := net.Dial("tcp", addr)
				if err != nil {
					t.Errorf("a client is refused: %v", err)
					return
				}
				_ = c.SetDeadline(time.Now().Add(patience))
				if _, err = c.Write([]byte("ping")); err == nil {
					_, err = c.Read(make([]byte, 4))
				}
				c.Close()
				if err != nil {
					t.Errorf("a client is dropped: %v", err)
					return
				}
				visits.Add(1)
			}
		})
	}
	var longLived []*net.TCPConn
	for _, relay := range []Relay{Reactor, Goroutines, Goroutines, Reactor, Reactor} {
		c := dial(t, current.ln.Addr().(*net.TCPAddr).AddrPort())
		roundTrip(t, c)
		longLived = append(longLived, c)
		before := visits.Load()
		eventually(t, "clients are served", func() bool { return visits.Load() > before+50 || t.Failed() })

		files, err := current.srv.Files(current.ln)
		if err != nil {
			t.Fatal(err)
		}
		var lns []*net.TCPListener
		for _, f := range files {
			ln, err := net.FileListener(f)
			if err != nil {
				t.Fatal(err)
			}
			f.Close()
			lns = append(lns, ln.(*net.TCPListener))
		}
		next := serve(relay, lns[0], lns[1:]...)
		current.srv.GiveAway(current.ln)
		current.end()
		current = next
	}
	before := visits.Load()
	eventually(t, "clients are served by the last server", func() bool { return visits.Load() > before+50 || t.Failed() })
	for _, c := range longLived { // whichever server accepted them
		roundTrip(t, c)
		c.Close()
	}
	close(stop)
	clients.Wait()
	current.end()
}
