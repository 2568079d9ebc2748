//go:build slow

package webapps

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// startGunicorn runs testdata/workers.py. It logs its requests like testdata/app.js.
func startGunicorn(t *testing.T, flags ...string) *countingApp {
	a := &countingApp{name: "gunicorn", addr: harness.FreeAddress(t)}
	command := slices.Concat([]string{"gunicorn", "--bind", a.addr, "--chdir", "testdata"}, flags, []string{"workers:application"})
	process, log := startApp(t, a.addr, command...)
	a.process, a.logs = process, append(a.logs, log)
	return a
}

// places has the number of POPs for an app that is beside the POP of its site, and for one that is behind another POP.
var places = map[string]int{"beside": 1, "through": 2}

// startWebsite starts a web site whose app is at one of the places.
func startWebsite(t *testing.T, place string, app *countingApp, flags ...string) *site {
	s := startSite(t, places[place])
	s.publish("www", append([]string{"--website"}, flags...)...)
	if len(s.peers) == 0 {
		s.addBackend("www", "www", app.addr)
	} else {
		owner := s.peers[0]
		s.addBackend("www", "www", app.addr, "--pop", owner.Node)
		owner.WaitFor(t, func() error { return owner.CheckState("www", "up") }) // a tunnel waits only 250 ms for the row
	}
	return s
}

func fourWorkers(t *testing.T) *countingApp { return startGunicorn(t, "--workers", "4") }

// TestGracefulReloads: 20 reloads under POSTs lose no request, and double none.
func TestGracefulReloads(t *testing.T) {
	needs.Declare(t, needs.Root, needsGunicorn, needsNode)
	for name, start := range map[string]func(*testing.T) *countingApp{
		"gunicorn": func(t *testing.T) *countingApp { return startGunicorn(t) },
		"node":     func(t *testing.T) *countingApp { return startNode(t, "node") },
	} {
		for place := range places {
			t.Run(name+"/"+place, func(t *testing.T) {
				needs.Declare(t)
				app := start(t)
				reloadUnderPosts(t, startWebsite(t, place, app), app)
			})
		}
	}
}

func reloadUnderPosts(t *testing.T, s *site, app *countingApp) {
	var answered atomic.Int64
	var visitors sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	defer visitors.Wait()
	defer stop()
	for range 6 {
		client := s.client()
		visitors.Go(func() {
			for ctx.Err() == nil {
				_, getErr := fetch(client, "GET", "https://www.example.com/count", "") // leaves a kept connection
				if _, err := fetch(client, "POST", "https://www.example.com/count", "an order"); err != nil || getErr != nil {
					t.Errorf("GET: %v; POST: %v", getErr, err)
					return
				}
				answered.Add(1)
			}
		})
	}
	for range 20 {
		app.waitForCount(t, "POST", len(app.received("POST"))+6)
		reloads := len(app.received("RELOADED"))
		if err := app.process.Signal(syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
		app.waitForCount(t, "RELOADED", reloads+1)
	}
	stop()
	visitors.Wait()
	harness.Eventually(t, harness.WaitTimeout, func() error { // the output of the app may be late
		if got := len(app.received("POST")); got != int(answered.Load()) {
			return fmt.Errorf("the app got %d POSTs, and the clients %d answers", got, answered.Load())
		}
		return nil
	})
	checkNoPostTwice(t, app, new(countingApp))
}

// slowClient is a connection from an address of its own, on which the test reads and writes by hand.
func (s *site) slowClient(n int) net.Conn {
	dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 98, byte(n/250), byte(1+n%250))}}
	conn, err := tls.DialWithDialer(dialer, "tcp", s.ip+":443", s.ca.ClientConfig("www.example.com"))
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { conn.NetConn().Close() })
	return conn
}

const uploadSize = 300_000

// beginSlowClients begins uploads and downloads, and lets them pause. It returns a function that finishes them.
func (s *site) beginSlowClients(uploads, downloads int) (finish func()) {
	var rest []func() (*http.Response, error)
	half := strings.Repeat("x", uploadSize/2)
	for i := range downloads {
		conn := s.slowClient(i)
		fmt.Fprint(conn, "GET /video HTTP/1.1\r\nHost: www.example.com\r\n\r\n")
		res, err := http.ReadResponse(bufio.NewReader(conn), nil)
		rest = append(rest, func() (*http.Response, error) { return res, err })
	}
	for i := range uploads {
		conn := s.slowClient(downloads + i)
		fmt.Fprintf(conn, "POST / HTTP/1.1\r\nHost: www.example.com\r\nContent-Length: %d\r\n\r\n%s", uploadSize, half)
		rest = append(rest, func() (*http.Response, error) {
			fmt.Fprint(conn, half)
			return http.ReadResponse(bufio.NewReader(conn), nil)
		})
	}
	return func() {
		for i, finish := range slices.Backward(rest) {
			res, err := finish()
			if err != nil {
				s.t.Fatalf("slow client %d: %v", i, err)
			}
			page, err := io.ReadAll(res.Body)
			if err != nil || res.StatusCode != http.StatusOK || i >= downloads && string(page) != fmt.Sprint(uploadSize) {
				s.t.Fatalf("slow client %d: %s %.100q, %v", i, res.Status, page, err)
			}
		}
	}
}

// slowestHomePage returns the longest time of ten requests.
func slowestHomePage(t *testing.T, client *http.Client) (slowest time.Duration) {
	for range 10 {
		began := time.Now()
		if _, err := fetch(client, "GET", "https://www.example.com/", ""); err != nil {
			t.Fatal(err)
		}
		slowest = max(slowest, time.Since(began))
	}
	return slowest
}

// TestSlowClientsDelayNobody: four workers serve the home page beside 200 paused uploads and downloads, which all arrive.
func TestSlowClientsDelayNobody(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Quiet, needsGunicorn)
	for place := range places {
		t.Run(place, func(t *testing.T) {
			s := startWebsite(t, place, fourWorkers(t), "--hard", "4")
			client := s.client()
			before := slowestHomePage(t, client)
			finish := s.beginSlowClients(100, 100)
			if beside := slowestHomePage(t, client); beside > before+500*time.Millisecond {
				t.Errorf("the home page takes %v beside slow clients, and %v without", beside, before)
			} else {
				t.Logf("the home page takes %v beside slow clients, and %v without", beside, before)
			}
			finish()
		})
	}
}

// TestMemoryOfSlowClients: 1,000 paused uploads and downloads take less than 200 MB.
func TestMemoryOfSlowClients(t *testing.T) {
	needs.Declare(t, needs.Root, needs.CPU, needsGunicorn)
	s := startSite(t, 1, longPauses, "GOGC=100") // harness.LittleGarbage would also limit the buffer files
	s.serve("www", fourWorkers(t).addr, "--website", "--hard", "4")
	before := s.ResidentMemory(t)
	finish := s.beginSlowClients(850, 150)
	growth := float64(peakMemory(t, s.PID)-before) / 1e6
	if t.Logf("memory grew by %.0f MB", growth); growth >= 200 {
		t.Error("want less than 200 MB")
	}
	finish()
}

// TestSiteRecoversFromOverload: four workers can serve 20 requests a second, and get 100 for 15 s.
func TestSiteRecoversFromOverload(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Quiet, needsGunicorn)
	recoverFromOverload(t, "through")
}

func TestSiteRecoversFromOverloadVariant(t *testing.T) {
	needs.Declare(t, needs.Variant, needs.Root, needs.Machine, needsGunicorn)
	recoverFromOverload(t, "beside")
}

func recoverFromOverload(t *testing.T, place string) {
	s := startWebsite(t, place, fourWorkers(t), "--hard", "4")
	var visitors sync.WaitGroup
	var served atomic.Int64
	clients := []*http.Client{s.client(), s.client(), s.client(), s.client()}
	arrivals := time.NewTicker(10 * time.Millisecond)
	defer arrivals.Stop()
	for i := range 1500 {
		<-arrivals.C
		visitors.Go(func() {
			if _, err := fetch(clients[i%len(clients)], "GET", "https://www.example.com/work", ""); err == nil {
				served.Add(1)
			}
		})
	}
	ended := time.Now()
	visitors.Wait()
	home, took := slowestHomePage(t, s.client()), time.Since(ended)
	t.Logf("%d requests were served; %v after the overload, the home page takes %v", served.Load(), took, home)
	if took > 10*time.Second || home > 500*time.Millisecond || served.Load() < 200 {
		t.Error("want at least 200 served, and a normal site within 10 s")
	}
}
