package backlog

import (
	"context"
	"fmt"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func phpAt(addr string) *mesh.Backend { return &mesh.Backend{App: addr, Files: "/srv", PHP: addr} }

// gateAfterLook returns the gate of a listener's name, after the look that the first requests cause.
func gateAfterLook(gates *Gates, addr string) *Gate {
	time.Sleep(2 * aliasLasts)
	gate := gates.Of(phpAt(addr))
	gate.mu.Lock()
	gate.lookLocked(time.Now())
	gate.mu.Unlock()
	return gates.Of(phpAt(addr))
}

func TestNamesOfOneListenerShareAGate(t *testing.T) {
	dir := t.TempDir()
	socket := listen(t, "unix", dir+"/s").String()
	must(t, os.Symlink("s", dir+"/soft"))
	must(t, os.Symlink(".", dir+"/run"))
	must(t, os.Link(socket, dir+"/hard"))
	namesOf := func(ln net.Addr, hosts ...string) (names []string) {
		for _, host := range hosts {
			names = append(names, fmt.Sprint(host, ":", ln.(*net.TCPAddr).Port))
		}
		return names
	}
	listeners := [][]string{
		{dir + "/soft", socket, dir + "/run/s", dir + "/hard"},
		{listen(t, "unix", dir+"/other").String()},
		namesOf(listen(t, "tcp", "127.0.0.1:0"), "127.0.0.1", "localhost"),
		namesOf(listen(t, "tcp4", ":0"), "127.0.0.1", "127.0.0.2"),
		namesOf(listen(t, "tcp", ":0"), "127.0.0.3", "localhost"),
		{dir + "/missing"},
		{dir + "/missing too"},
	}
	synctest.Test(t, func(t *testing.T) {
		var gates Gates
		seen := map[*Gate]bool{}
		for i, names := range listeners {
			for _, name := range names {
				if seen[gateAfterLook(&gates, name)] = true; len(seen) != i+1 {
					t.Fatalf("%s: %d gates for %d listeners", name, len(seen), i+1)
				}
			}
		}
	})
}

func TestGatesFollowRestartsAndLinks(t *testing.T) {
	dir := t.TempDir()
	blue, green, link := dir+"/blue", dir+"/green", dir+"/link"
	listen(t, "unix", blue)
	listen(t, "unix", green)
	must(t, os.Symlink(blue, link))
	synctest.Test(t, func(t *testing.T) {
		var gates Gates
		expectShared := func(when, with, notWith string) {
			gateAfterLook(&gates, link) // if its gate was the primary, the aliases learn of a change from this look
			same, other := gateAfterLook(&gates, with), gateAfterLook(&gates, notWith)
			if gate := gateAfterLook(&gates, link); gate != same || gate == other {
				t.Errorf("%s: the link does not have the gate of %s alone", when, with)
			}
		}
		pointTo := func(target string) {
			must(t, os.Remove(link))
			must(t, os.Symlink(target, link))
		}
		expectShared("at first", blue, green)
		must(t, os.Remove(blue))
		listen(t, "unix", blue)
		expectShared("after a restart", blue, green)
		pointTo(green)
		expectShared("after a deploy", green, blue)
		pointTo(blue)
		expectShared("after a rollback", blue, green)

		gates.prune(time.Now().Add(time.Hour))
		for cookie := range gates.byCookie.Range {
			t.Errorf("the gate of the cookie %v stays", cookie)
		}
	})
}

func TestOverloadShowsAtAllNamesOfAListener(t *testing.T) {
	socket := listen(t, "unix", t.TempDir()+"/s").String()
	must(t, os.Symlink(socket, socket+"2"))
	synctest.Test(t, func(t *testing.T) {
		var gates Gates
		backends := []*mesh.Backend{phpAt(socket), phpAt(socket + "2")}
		gateAfterLook(&gates, socket)
		gateAfterLook(&gates, socket+"2")
		for i := range 16 {
			ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
			defer cancel()
			go func() {
				if turn, err := gates.Of(backends[i%2]).Enter(ctx, nil); err == nil {
					connect(t, "unix", socket)
					turn.Dialed(nil)
				}
			}()
			time.Sleep(110 * time.Millisecond)
		}
		for _, b := range backends {
			if gates.OverloadedFor(b, time.Now()) == 0 {
				t.Errorf("%s is not overloaded", b.PHP)
			}
		}
		gates.Off.Store(true)
		time.Sleep(time.Second) // the gate's goroutine ends
	})
}

func TestPrunedGateDoesNotBecomePrimary(t *testing.T) {
	socket := listen(t, "unix", t.TempDir()+"/s").String()
	synctest.Test(t, func(t *testing.T) {
		var gates Gates
		pruned := gateAfterLook(&gates, socket)
		turn, err := pruned.Enter(t.Context(), nil)
		must(t, err)
		turn.Dialed(nil)
		time.Sleep(2 * forgetAfter)
		gates.prune(time.Now())
		pruned.MayPool() // a long download ends
		if gateAfterLook(&gates, socket) == pruned {
			t.Error("requests wait at a gate that Overloads does not know")
		}
	})
}
