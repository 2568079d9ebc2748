package backlog

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// listen returns the address of a listener that never accepts.
func listen(t testing.TB, network, addr string) net.Addr {
	ln, err := net.Listen(network, addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	return ln.Addr()
}

func connect(t *testing.T, network, addr string) {
	conn, err := net.Dial(network, addr)
	if err != nil {
		t.Fatal(err)
	}
	conn.Close()
}

func TestKernelTellsTheLengthOfAPortsQueue(t *testing.T) {
	for _, at := range []string{"127.0.0.1:0", ":0"} {
		addr := fmt.Sprint("localhost:", listen(t, "tcp", at).(*net.TCPAddr).Port)
		connect(t, "tcp4", addr)
		l, _ := listenerOf(&mesh.Backend{Files: "/srv", PHP: addr})
		q, isSeen := l.look()
		for limit := time.Now().Add(time.Minute); isSeen && q.length == 0 && time.Now().Before(limit); { // a dial can return first
			q, isSeen = l.look()
		}
		if q.length != 1 || q.capacity < 100 {
			t.Errorf("%s: %+v, seen: %t", at, q, isSeen)
		}
	}
}

func TestGateHoldsRequestsUntilItIsTurnedOff(t *testing.T) {
	path := listen(t, "unix", t.TempDir()+"/s").String()
	synctest.Test(t, func(t *testing.T) {
		var gates Gates
		b := &mesh.Backend{App: "web", Files: "/srv", PHP: "unix:" + path}
		send := func(ctx context.Context, requests int) {
			for range requests {
				go func() {
					if turn, err := gates.Of(b).Enter(ctx, nil); err == nil {
						connect(t, "unix", path)
						turn.Dialed(nil)
					}
				}()
				time.Sleep(110 * time.Millisecond)
			}
		}
		expect := func(when string, wantQueued, wantWaiting int, wantLosing bool) {
			time.Sleep(50 * time.Millisecond)
			q, _ := listener{path: path}.look()
			waiting, isLosing := gates.Overloads(time.Now())["web"].Waiting, gates.OverloadedFor(b, time.Now()) > 0
			if q.length != wantQueued || waiting != wantWaiting || isLosing != wantLosing {
				t.Errorf("%s: %d queued, %d waiting, losing: %t", when, q.length, waiting, isLosing)
			}
		}
		impatient, leave := context.WithCancel(t.Context())
		send(t.Context(), 6)
		send(impatient, 5)
		expect("in a burst", 4, 7, false)
		leave()
		expect("after five have left", 4, 2, true)
		for limit, want := range map[int64]bool{0: false, 2: true, 3: false} {
			if gates.MaxWaiters.Store(limit); gates.Of(b).IsFull() != want {
				t.Errorf("IsFull is %t with the limit %d", !want, limit)
			}
		}
		gates.Off.Store(true)
		expect("when it is off", 6, 0, false)
		if gates.prune(time.Now().Add(time.Hour)); len(gates.Overloads(time.Now())) > 0 {
			t.Error("an unused gate stays")
		}
	})
}

func TestDialsThatEndOutOfOrderAreNoOtherProxy(t *testing.T) {
	path := listen(t, "unix", t.TempDir()+"/s").String()
	synctest.Test(t, func(t *testing.T) {
		var gates Gates
		gate := gates.Of(&mesh.Backend{Files: "/srv", PHP: "unix:" + path})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		send := func() error {
			turn, err := gate.Enter(ctx, nil)
			if err == nil {
				connect(t, "unix", path)
				turn.Dialed(nil)
			}
			return err
		}
		first, err := gate.Enter(ctx, nil) // the app accepts it at once, but its dial ends last
		for i := 0; i < 5 && err == nil; i++ {
			err = send()
		}
		first.Dialed(nil)
		first.Responded()
		for err == nil && ctx.Err() == nil {
			time.Sleep(110 * time.Millisecond)
			err = send()
		}
		if err == nil {
			t.Error("no request has waited")
		}
		gates.Off.Store(true)
		time.Sleep(time.Second) // the gate's goroutine ends
	})
}

// BenchmarkPooledRequest measures what a gate adds to a request on a pooled connection.
func BenchmarkPooledRequest(b *testing.B) {
	var gates Gates
	backend := &mesh.Backend{Addr: netip.MustParseAddrPort(listen(b, "tcp", "127.0.0.1:0").String())}
	for b.Loop() {
		gate := gates.Of(backend)
		gate.Reused()
		gate.MayPool()
	}
}

// BenchmarkSleepingGate measures what a gate adds to a new connection while its app keeps up.
func BenchmarkSleepingGate(b *testing.B) {
	var gates Gates
	backend := &mesh.Backend{Addr: netip.MustParseAddrPort(listen(b, "tcp", "127.0.0.1:0").String())}
	for b.Loop() {
		if gate := gates.Of(backend); !gate.IsFull() {
			turn, err := gate.Enter(b.Context(), nil)
			turn.Dialed(err)
			turn.Responded()
		}
	}
}
