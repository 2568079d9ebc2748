package backends

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestAffinity: a client stays with its backend, whatever the load. New clients
// go to the other one.
func TestAffinity(t *testing.T) {
	needs.Declare(t)
	p := harness.StartWithTwoBackends(t)
	first := p.ConnectToBackend(t, "200.160.2.3")
	for range 20 {
		if v := p.ConnectToBackend(t, "200.160.2.3"); v.Backend != first.Backend {
			t.Fatalf("the client went to %s and then to %s", first.Backend, v.Backend)
		}
	}
	for i := range 15 {
		if v := p.ConnectToBackend(t, fmt.Sprintf("200.160.3.%d", i)); v.Backend == first.Backend {
			t.Fatalf("another client went to %s, which has 21 connections", v.Backend)
		}
	}
	if e := p.Explain(t, "200.160.2.3"); e.Chosen != first.Backend || e.Reason != "affinity" {
		t.Errorf("explain says %s for %s, want %s for affinity", e.Chosen, e.Reason, first.Backend)
	}
	if n := p.Status(t).Bindings; n != 16 {
		t.Errorf("status counts %d bindings, want 16", n)
	}
}

// TestAffinityOfIPv6: one /64 is one client.
func TestAffinityOfIPv6(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartWithTwoBackends(t)
	first := p.ConnectToBackend(t, "2001:db8:1:2::1")
	for _, same := range []string{"2001:db8:1:2::2", "2001:db8:1:2:ffff:ffff:ffff:ffff", "2001:db8:1:2:a:b:c:d"} {
		if v := p.ConnectToBackend(t, same); v.Backend != first.Backend {
			t.Errorf("%s went to %s, its /64 was at %s", same, v.Backend, first.Backend)
		}
	}
	for i := range 3 {
		if v := p.ConnectToBackend(t, fmt.Sprintf("2001:db8:1:%x::1", 3+i)); v.Backend == first.Backend {
			t.Errorf("another /64 went to %s, which has four connections", v.Backend)
		}
	}
	// An IPv4-mapped IPv6 address is the same client as the IPv4 address.
	v4 := p.ConnectToBackend(t, "200.160.2.3")
	for range 4 {
		v, err := p.DialBackendWith(harness.ProxyHeader(1, "::ffff:200.160.2.3"))
		if err != nil {
			t.Fatal(err)
		}
		defer v.Close()
		if v.Backend != v4.Backend {
			t.Errorf("the mapped address went to %s, the plain one to %s", v.Backend, v4.Backend)
		}
	}
}

// TestAffinityExpires: a binding expires when the TTL has passed since the
// client's last connection, not before.
func TestAffinityExpires(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartWithTwoBackends(t, "EDGEPROXY_BINDING_TTL_SECS=1")
	const client = "200.160.2.3"
	began := time.Now()
	p.ConnectToBackend(t, client).Close()
	bound := func() bool { return p.Explain(t, client).Reason == "affinity" }
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if bound() {
			return errors.New("still bound")
		}
		return nil
	})
	if took := time.Since(began); took < time.Second {
		t.Errorf("the binding expired after %s, want 1 s", took)
	}
	last := time.Now()
	second := p.ConnectToBackend(t, client)
	second.Close()

	// Each connection renews the binding. last is from before the latest
	// connection, so the binding is no older than that.
	for began = time.Now(); time.Since(began) < 1500*time.Millisecond; time.Sleep(50 * time.Millisecond) {
		now := time.Now()
		v := p.ConnectToBackend(t, client)
		if v.Backend != second.Backend && time.Since(last) < time.Second {
			t.Fatalf("a client that came all the time went from %s to %s after %s", second.Backend, v.Backend, time.Since(began))
		}
		v.Close()
		last, second = now, v
	}
}

// TestOpenConnectionKeepsAffinity: a binding outlasts that of a later client that has left, also if an old process has
// its connection.
func TestOpenConnectionKeepsAffinity(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartWithTwoBackends(t, "EDGEPROXY_BINDING_TTL_SECS=3")
	const stays, leaves = "200.160.2.3", "200.160.2.4"
	open := p.ConnectToBackend(t, stays)
	awaitBound := func(client string, want bool) {
		t.Helper()
		harness.Eventually(t, harness.WaitTimeout, func() error {
			if e := p.Explain(t, client); (e.Reason == "affinity") != want {
				return fmt.Errorf("%s goes to %s for %s", client, e.Chosen, e.Reason)
			}
			return nil
		})
	}
	outlastsTTL := func() {
		p.ConnectToBackend(t, leaves).Close()
		awaitBound(leaves, false)
		awaitBound(stays, true)
	}
	outlastsTTL()
	p.Upgrade(t)
	outlastsTTL()
	open.Close()
	awaitBound(stays, false)
}

// TestAffinityYields: a client gets another backend if its own one is drained,
// unhealthy, full, deleted or invalid. Its open connections stay open.
func TestAffinityYields(t *testing.T) {
	needs.Declare(t, needs.Time)
	const client = "200.160.2.3"
	bySQL := func(statement string) func(*testing.T, *harness.POP, string) {
		return func(t *testing.T, p *harness.POP, id string) { p.SQL(t, fmt.Sprintf(statement, id)) }
	}
	for name, away := range map[string]func(t *testing.T, p *harness.POP, id string){
		"healthy=0":       bySQL("UPDATE backends SET healthy=0 WHERE id='%s'"),
		"deleted=1":       bySQL("UPDATE backends SET deleted=1 WHERE id='%s'"),
		"row gone":        bySQL("DELETE FROM backends WHERE id='%s'"),
		"full":            bySQL("UPDATE backends SET hard_limit=1 WHERE id='%s'"),
		"row broken":      bySQL("UPDATE backends SET port=0 WHERE id='%s'"),
		"draining by SQL": bySQL("INSERT INTO backend_options (id, draining) VALUES ('%s', 1)"),
		"draining by API": func(t *testing.T, p *harness.POP, id string) {
			if a := p.MustRequest(t, "PATCH", "/api/v1/backends/"+id, `{"draining":true}`); a.Code != 200 {
				t.Errorf("PATCH: %+v", a)
			}
		},
		"drain by command": func(t *testing.T, p *harness.POP, id string) {
			p.MustRun(t, "backend", "drain", id)
		},
	} {
		t.Run(name, func(t *testing.T) {
			needs.Declare(t)
			p := harness.StartWithTwoBackends(t)
			first := p.ConnectToBackend(t, client)
			if got := p.BackendFor(t, client); got != first.Backend {
				t.Fatalf("the client went to %s and then to %s", first.Backend, got)
			}
			away(t, p, first.Backend)
			harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckBackend(client, harness.OtherBackend(first.Backend)) })
			first.CheckAlive(t)
			if e := p.Explain(t, client); e.Chosen != harness.OtherBackend(first.Backend) || e.Reason != "affinity" {
				t.Errorf("explain says %s for %s, want the client bound to the other one", e.Chosen, e.Reason)
			}
		})
	}
}
