package harness

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"
)

// AllowLoopback lets backends register at addresses of this machine.
const AllowLoopback = "EDGEPROXY_ALLOW_BACKENDS=127.0.0.0/8"

// These are the TTLs of registrations. Tests in which none may expire use the longer one, because
// the machine can be busy.
const (
	ShortTTL = "EDGEPROXY_HEARTBEAT_TTL_SECS=1"
	LongTTL  = "EDGEPROXY_HEARTBEAT_TTL_SECS=6"
)

// registrationJSON returns the JSON with which a backend registers itself. more is added to it as is,
// such as `,"weight":7`.
func (b *Backend) registrationJSON(more string) string {
	return fmt.Sprintf(`{"id":"%s","app":"myapp","region":"%s","ip":"%s","port":%d%s}`, b.ID(), b.Region(), b.Addr.Addr(), b.Addr.Port(), more)
}

// Register registers the backend on the POP, and fails the test if the POP refuses.
func (p *POP) Register(t testing.TB, b *Backend, more string) {
	t.Helper()
	if a := p.MustRequest(t, "POST", "/api/v1/register", b.registrationJSON(more)); a.Code != http.StatusCreated {
		t.Fatalf("register %s: %d %s", b.ID(), a.Code, a.Body)
	}
	p.afterWrite()
}

// SendHeartbeat sends a heartbeat, and fails the test unless the answer has this status code. A 503 instead
// of a 200 is tried again.
func (p *POP) SendHeartbeat(t testing.TB, id, body string, code int) {
	t.Helper()
	for began := time.Now(); ; <-time.After(Poll) {
		a := p.MustRequest(t, "POST", "/api/v1/heartbeat/"+id, body)
		if a.Code == code {
			return
		}
		if kept := a.Code == 503 && code == 200; !kept || time.Since(began) > WaitTimeout { // a slow disk can keep the POP from writing
			t.Fatalf("heartbeat of %s: %d %s, want %d", id, a.Code, a.Body, code)
		}
	}
}

// BackendStates returns the state of each backend on this POP: "up", or why it gets no clients.
func (p *POP) BackendStates(t testing.TB) map[string]string {
	m := map[string]string{}
	for id, b := range p.Backends(t) {
		m[id] = b.State
	}
	return m
}

// HeartbeatPOP returns the POP that received the last heartbeat, according to this POP.
func (p *POP) HeartbeatPOP(t testing.TB, id string) string {
	t.Helper()
	return strings.TrimSpace(p.SQL(t, "SELECT pop FROM registrations WHERE id='"+id+"'"))
}

// WaitForStateOnAll waits until all POPs have the backend in this state; "" means that they do not have it.
func WaitForStateOnAll(t testing.TB, within time.Duration, pops []*POP, id, state string) {
	t.Helper()
	Eventually(t, within, func() error { return CheckStateOnAll(t, pops, id, state) })
}

func CheckStateOnAll(t testing.TB, pops []*POP, id, state string) error {
	for _, p := range pops {
		if got := p.BackendStates(t)[id]; got != state {
			return fmt.Errorf("%s has %s as %q, want %q", p.Node, id, got, state)
		}
	}
	return nil
}
