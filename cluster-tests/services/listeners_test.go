package services

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// waitForFaults waits until every POP reports the same POPs that cannot listen at an address,
// and this many. It returns one that can.
func waitForFaults(t testing.TB, m *harness.Mesh, addr string, faults int) (listens *harness.POP) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		var same []string
		for i, p := range m.POPs {
			got, err := p.FaultsAt(addr)
			if err != nil {
				return err
			}
			if i > 0 && !slices.Equal(got, same) || len(got) != faults {
				return fmt.Errorf("%s: faults of %v on %s, another says %v, want %d", p.Node, got, addr, same, faults)
			}
			same = got
		}
		for _, p := range m.POPs {
			if !slices.Contains(same, p.Node) {
				listens = p
			}
		}
		return nil
	})
	return listens
}

// TestServiceOfAMesh: on one machine only one POP can listen at an address. Status and
// metrics of all POPs name those that cannot, and one of these takes the address over
// once it is free.
func TestServiceOfAMesh(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Time)
	b := harness.StartBackend(t, "b", "sa").Row().WithApp("svc")
	m := harness.NewMesh(t, 3, harness.NoHealthChecks)
	first, second := harness.FreeAddress(t), harness.FreeAddress(t)
	m.POPs[1].SQL(t, harness.InsertSQL(b))
	m.POPs[2].MustRun(t, "service", "add", "svc", "--listen", first)
	waitForFaults(t, m, first, 2)
	// Of two apps at one address the first by name gets it, so this one would take the
	// clients of svc.
	if code, out, errs := m.POPs[0].Run(t, "service", "add", "a-new-one", "--listen", first); code == 0 || !strings.Contains(errs, "a-new-one would not be served at "+first+": the address is used by app svc") {
		t.Errorf("another one there: %d %s%s", code, out, errs)
	}
	svc := harness.ClientsOf(first)
	harness.Eventually(t, harness.WaitTimeout, func() error { return svc.CheckBackend("", "b") })
	for _, p := range m.POPs {
		if n := p.Metric(t, "edgeproxy_listener_fault", `app="svc"`, `listen="`+first+`"`); n != 2 {
			t.Errorf("%s: the metric says %v, want 2", p.Node, n)
		}
		code, out, _ := p.Run(t, "status", "--api", p.API)
		if n := len(harness.LinesWith(out, "fault", first, "in use")); code != 0 || n != 2 {
			t.Errorf("%s: status has %d lines of faults, want 2:\n%s", p.Node, n, out)
		}
		if code, out, _ := p.Run(t, "service", "list", "--api", p.API); code != 0 || !strings.Contains(out, "2") || !strings.Contains(out, first) {
			t.Errorf("%s: service list: %s", p.Node, out)
		}
	}

	// The service moves to another address. Open connections go on.
	kept := svc.ConnectToBackend(t, "")
	began := time.Now()
	m.POPs[0].SQL(t, fmt.Sprintf("UPDATE services SET listen = '%s' WHERE app = 'svc'", second))
	harness.WaitForListener(t, second)
	expectWithin(t, 10*time.Second, began, "moving")
	harness.WaitForNoListener(t, first)
	waitForFaults(t, m, first, 0)
	holder := waitForFaults(t, m, second, 2)
	kept.CheckAlive(t)
	harness.Eventually(t, harness.WaitTimeout, func() error { return harness.ClientsOf(second).CheckBackend("", "b") })

	// The POP that listens is stopped. Another one takes the address, and its fault ends.
	kept.Close()
	holder.Stop(t)
	rest := &harness.Mesh{POPs: slices.DeleteFunc(slices.Clone(m.POPs), func(p *harness.POP) bool { return p == holder })}
	if next := waitForFaults(t, rest, second, 1); next == holder {
		t.Error("one that has ended listens")
	}
	harness.Eventually(t, harness.WaitTimeout, func() error { return harness.ClientsOf(second).CheckBackend("", "b") })

	// Once the service is removed, no POP listens. Open connections go on until they end.
	kept = harness.ClientsOf(second).ConnectToBackend(t, "")
	rest.POPs[0].MustRun(t, "service", "remove", "svc")
	harness.WaitForNoListener(t, second)
	waitForFaults(t, rest, second, 0)
	kept.CheckAlive(t)
}

// TestTakenPort: a port that another program uses is a fault of this POP, until that
// program closes the port.
func TestTakenPort(t *testing.T) {
	needs.Declare(t, needs.Time, needs.Stopwatch)
	p := harness.StartPOP(t, []harness.Row{harness.StartBackend(t, "b", "sa").Row().WithApp("svc")}, harness.NoHealthChecks)
	held := harness.Listen(t)
	addr := held.Addr().String()
	p.SQL(t, harness.InsertServiceSQL("svc", map[string]string{"listen": addr + "," + p.Listen}))
	harness.Eventually(t, harness.WaitTimeout, func() error {
		st, err := harness.GetJSON[api.Status](p, "status")
		if err == nil && (len(st.Faults) != 2 || !strings.Contains(st.Faults[0].Error+st.Faults[1].Error, "in use") ||
			!strings.Contains(st.Faults[0].Error+st.Faults[1].Error, "listen_addr")) {
			err = fmt.Errorf("faults %v, want one for a port in use and one for the POP's own", st.Faults)
		}
		return err
	})
	if err := p.CheckReady(); err != nil {
		t.Errorf("for the sake of one port: %v", err)
	}
	held.Close()
	began := time.Now()
	harness.Eventually(t, harness.WaitTimeout, func() error { return harness.ClientsOf(addr).CheckBackend("", "b") })
	expectWithin(t, 10*time.Second, began, "taking the free port")
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if got, err := p.FaultsAt(addr); err != nil || len(got) != 0 {
			return fmt.Errorf("%v %w", got, errors.Join(err, errors.New("the fault is still known")))
		}
		return nil
	})
}

// TestRemovedServiceDrains: connections of a service stay open when it is removed, and
// a drain waits for them like for any other.
func TestRemovedServiceDrains(t *testing.T) {
	needs.Declare(t, needs.Landing)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		p, addr := startService(t, nil, []harness.Row{harness.StartBackend(t, "b", "sa").Row()}, relay, "EDGEPROXY_DRAIN_SECS=600")
		kept := harness.ClientsOf(addr).ConnectToBackend(t, "")
		p.SQL(t, "DELETE FROM services")
		harness.WaitForNoListener(t, addr)
		kept.CheckAlive(t)
		p.Signal(t, syscall.SIGTERM)
		p.ExpectLog(t, "draining")
		kept.CheckAlive(t)
		kept.Close()
		if code := p.Wait(t, harness.WaitTimeout); code != 0 {
			t.Errorf("ended with %d", code)
		}
		if _, err := net.Dial("tcp", addr); err == nil {
			t.Error("somebody listens")
		}
	})
}
