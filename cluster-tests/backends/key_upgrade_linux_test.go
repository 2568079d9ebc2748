package backends

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestUpgradedPOPAwaitsMissedKeys: a POP hears no news while it is upgraded. The cut makes that time as long as the test needs.
func TestUpgradedPOPAwaitsMissedKeys(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Quiet) // clients wait for at most 10 s
	m := planKeyMesh(t, 2)
	m.start(t, 2)
	s := m.addService(t, "shop", "header:Session", "--http")
	s.addBackends(t, "shop", 1, 3)
	var earlier sessions
	expectNewKeys(t, m.POPs, keyCount, func() { earlier = s.assign(t, m.POPs[1], newSecrets()) })

	m.network.Cut(t, []int{0}, []int{1})
	missed := s.assign(t, m.POPs[1], newSecrets())
	m.POPs[0].Upgrade(t)
	earlier.expectAt(t, m.POPs[0])
	if err := m.POPs[0].CheckReady(); err != nil {
		t.Error(err)
	}
	m.network.Heal(t)
	missed.expectAt(t, m.POPs[0])
}

func TestUpgradedPOPAwaitsNoKeysOfADeadPeer(t *testing.T) {
	needs.Declare(t, needs.Root)
	m := planKeyMesh(t, 2)
	m.start(t, 2)
	s := m.addService(t, "shop", "header:Session", "--http")
	s.addBackends(t, "shop", 1, 2)
	upgraded, dead := m.POPs[0], m.POPs[1]
	dead.Kill(t)
	harness.Eventually(t, harness.WaitTimeout, func() error { return upgraded.CheckMember(dead.Node, "failed") })

	upgraded.Upgrade(t)
	began := time.Now()
	s.backendOf(t, upgraded, newSecret())
	if waited := time.Since(began); waited > 4*time.Second { // the wait for keys has 10 s
		t.Errorf("a new key has waited %s", waited)
	}
}

// TestOldProcessAsksForUnknownKeys: requests begin before an upgrade, so the old process serves them. They name their keys
// after it, when that process hears no other POP.
func TestOldProcessAsksForUnknownKeys(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Quiet) // the header of a request may take 10 s
	m := planKeyMesh(t, 2)
	m.start(t, 2)
	s := m.addService(t, "shop", "header:Session", "--http")
	s.addBackends(t, "shop", 1, 3)
	upgraded, other := m.POPs[0], m.POPs[1]
	values, known := newSecrets(), map[string]net.Conn{}
	for _, value := range values {
		known[value] = s.beginRequest(t, upgraded)
	}
	first, last := s.beginRequest(t, upgraded), s.beginRequest(t, upgraded)
	s.backendOf(t, upgraded, "") // the POP has accepted the connections before this one
	upgraded.Upgrade(t)

	var assigned sessions
	expectNewKeys(t, m.POPs, keyCount, func() { assigned = s.assign(t, other, values) })
	for value, conn := range known {
		if got, want := endRequest(t, conn, value), assigned.backends[value]; got != want {
			t.Fatalf("the old process sends a key of %s to %s", want, got)
		}
	}
	expectNewKeys(t, m.POPs, 1, func() { endRequest(t, first, newSecret()) })

	if err := syscall.Kill(upgraded.PID, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	endRequest(t, last, newSecret())
}

// beginRequest sends the first lines of a request.
func (s *keyedService) beginRequest(t *testing.T, p *harness.POP) net.Conn {
	conn, err := net.Dial("tcp", s.addrAt(p))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	fmt.Fprint(conn, "GET / HTTP/1.1\r\nHost: shop\r\n")
	return conn
}

// endRequest ends the request of beginRequest with a key, and returns the backend that responds.
func endRequest(t *testing.T, conn net.Conn, value string) (backend string) {
	t.Helper()
	conn.SetDeadline(time.Now().Add(harness.WaitTimeout))
	fmt.Fprintf(conn, "Session: %s\r\n\r\n", value)
	res, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		t.Fatalf("the old process responds with %s", res.Status)
	}
	return res.Header.Get("Server")
}
