package services

import (
	"errors"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestServiceOnEveryPOP: each POP has a network namespace, as if on a machine of its own. All of
// them listen within a second after a row is written on one, and all move and close as fast.
func TestServiceOnEveryPOP(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Stopwatch, needs.Debian("iproute2"))
	s := harness.NewNamespaces(t, harness.SeedOf(t), false)
	m := s.Raise(3)
	// reached waits until all POPs listen at a port, or none does, and returns how long that took.
	reached := func(port string, want bool) (took time.Duration) {
		t.Helper()
		began := time.Now()
		harness.Eventually(t, harness.WaitTimeout, func() error {
			for _, p := range m.POPs {
				host, _, err := net.SplitHostPort(p.Listen)
				if err != nil {
					return err
				}
				// A connect that arrives while the listener closes gets no answer, as if the packet were lost.
				c, err := net.DialTimeout("tcp", net.JoinHostPort(host, port), 50*time.Millisecond)
				if err == nil {
					c.Close()
				}
				if refused := errors.Is(err, syscall.ECONNREFUSED); want && err != nil || !want && !refused {
					return errors.Join(err, errors.New(p.Node+" is not there yet"))
				}
			}
			return nil
		})
		return time.Since(began)
	}
	within := func(what string, took time.Duration) {
		t.Helper()
		t.Logf("%s: %s", what, took.Round(time.Millisecond))
		if took > harness.TimeLimit(t, time.Second) {
			t.Errorf("%s took %s, want a second at most", what, took)
		}
	}
	m.POPs[0].SQL(t, harness.InsertServiceSQL("svc", map[string]string{"listen": ":9000"}))
	within("listening", reached("9000", true))
	m.POPs[1].SQL(t, "UPDATE services SET listen = '9001'")
	within("moving", reached("9001", true))
	within("leaving", reached("9000", false))
	m.POPs[2].SQL(t, "DELETE FROM services")
	within("closing", reached("9001", false))
	for _, p := range m.POPs {
		if got, err := p.FaultsAt(":9001"); err != nil || len(got) > 0 {
			t.Errorf("%s: faults of %v, %v", p.Node, got, err)
		}
	}
}
