package clustertests

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
)

// faultsAt returns the POPs that cannot listen at an address, as far as p knows.
func (p *pop) faultsAt(addr string) (pops []string, err error) {
	st, err := getJSON[api.Status](p, "status")
	for _, f := range st.Faults {
		if f.Listen == addr {
			pops = append(pops, f.POP)
		}
	}
	slices.Sort(pops)
	return pops, err
}

// waitForFaults waits until every POP reports the same POPs that cannot listen at an address,
// and this many. It returns one that can.
func (m *mesh) waitForFaults(t testing.TB, addr string, faults int) (listens *pop) {
	t.Helper()
	eventually(t, waitTimeout, func() error {
		var same []string
		for i, p := range m.pops {
			got, err := p.faultsAt(addr)
			if err != nil {
				return err
			}
			if i > 0 && !slices.Equal(got, same) || len(got) != faults {
				return fmt.Errorf("%s: faults of %v on %s, another says %v, want %d", p.Node, got, addr, same, faults)
			}
			same = got
		}
		for _, p := range m.pops {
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
	t.Parallel()
	b := startBackend(t, "b", "sa").row().withApp("svc")
	m := newMesh(t, 3, noHealthChecks)
	first, second := freeAddress(t), freeAddress(t)
	m.pops[1].sql(t, insertSQL(b))
	if code, out, errs := m.pops[2].run(t, "service", "add", "svc", "--listen", first); code != 0 {
		t.Fatalf("service add: %d %s%s", code, out, errs)
	}
	m.waitForFaults(t, first, 2)
	// Of two apps at one address the first by name gets it, so this one would take the
	// clients of svc.
	if code, out, errs := m.pops[0].run(t, "service", "add", "a-new-one", "--listen", first); code == 0 || !strings.Contains(errs, "svc would not be served at "+first) {
		t.Errorf("another one there: %d %s%s", code, out, errs)
	}
	svc := clientsOf(first)
	eventually(t, waitTimeout, func() error { return svc.checkBackend("", "b") })
	for _, p := range m.pops {
		if n := p.metric(t, "edgeproxy_listener_fault", `app="svc"`, `listen="`+first+`"`); n != 2 {
			t.Errorf("%s: the metric says %v, want 2", p.Node, n)
		}
		code, out, _ := p.run(t, "status", "--api", p.API)
		if n := len(linesWith(out, "fault", first, "in use")); code != 0 || n != 2 {
			t.Errorf("%s: status has %d lines of faults, want 2:\n%s", p.Node, n, out)
		}
		if code, out, _ := p.run(t, "service", "list", "--api", p.API); code != 0 || !strings.Contains(out, "2") || !strings.Contains(out, first) {
			t.Errorf("%s: service list: %s", p.Node, out)
		}
	}

	// The service moves to another address. Open connections go on.
	kept := svc.connectToBackend(t, "")
	began := time.Now()
	m.pops[0].sql(t, fmt.Sprintf("UPDATE services SET listen = '%s' WHERE app = 'svc'", second))
	waitForListener(t, second)
	if took := time.Since(began); took > convergeTimeout {
		t.Errorf("moved after %s", took)
	}
	waitForNoListener(t, first)
	m.waitForFaults(t, first, 0)
	holder := m.waitForFaults(t, second, 2)
	kept.checkAlive(t)
	eventually(t, waitTimeout, func() error { return clientsOf(second).checkBackend("", "b") })

	// The POP that listens is stopped. Another one takes the address, and its fault ends.
	kept.Close()
	holder.stop(t)
	rest := &mesh{pops: slices.DeleteFunc(slices.Clone(m.pops), func(p *pop) bool { return p == holder })}
	if next := rest.waitForFaults(t, second, 1); next == holder {
		t.Error("one that has ended listens")
	}
	eventually(t, waitTimeout, func() error { return clientsOf(second).checkBackend("", "b") })

	// Once the service is removed, no POP listens. Open connections go on until they end.
	kept = clientsOf(second).connectToBackend(t, "")
	if code, out, errs := rest.pops[0].run(t, "service", "remove", "svc"); code != 0 {
		t.Fatalf("service remove: %d %s%s", code, out, errs)
	}
	waitForNoListener(t, second)
	rest.waitForFaults(t, second, 0)
	kept.checkAlive(t)
}

// TestTakenPort: a port that another program uses is a fault of this POP, until that
// program closes the port.
func TestTakenPort(t *testing.T) {
	t.Parallel()
	p := startPOP(t, []row{startBackend(t, "b", "sa").row().withApp("svc")}, noHealthChecks)
	held := listen(t)
	addr := held.Addr().String()
	p.sql(t, insertServiceSQL("svc", map[string]string{"listen": addr + "," + p.Listen}))
	eventually(t, waitTimeout, func() error {
		st, err := getJSON[api.Status](p, "status")
		if err == nil && (len(st.Faults) != 2 || !strings.Contains(st.Faults[0].Error+st.Faults[1].Error, "in use") ||
			!strings.Contains(st.Faults[0].Error+st.Faults[1].Error, "listen_addr")) {
			err = fmt.Errorf("faults %v, want one for a port in use and one for the POP's own", st.Faults)
		}
		return err
	})
	if err := p.checkReady(); err != nil {
		t.Errorf("for the sake of one port: %v", err)
	}
	held.Close()
	began := time.Now()
	eventually(t, waitTimeout, func() error { return clientsOf(addr).checkBackend("", "b") })
	if took := time.Since(began); took > convergeTimeout {
		t.Errorf("it listens after %s", took)
	}
	eventually(t, waitTimeout, func() error {
		if got, err := p.faultsAt(addr); err != nil || len(got) != 0 {
			return fmt.Errorf("%v %w", got, errors.Join(err, errors.New("the fault is still known")))
		}
		return nil
	})
}

// TestRemovedServiceDrains: connections of a service stay open when it is removed, and
// a drain waits for them like for any other.
func TestRemovedServiceDrains(t *testing.T) {
	t.Parallel()
	eachRelay(t, func(t *testing.T, relay string) {
		p, addr := startService(t, nil, []row{startBackend(t, "b", "sa").row()}, relay)
		kept := clientsOf(addr).connectToBackend(t, "")
		p.sql(t, "DELETE FROM services")
		waitForNoListener(t, addr)
		kept.checkAlive(t)
		p.signal(t, 15)
		p.expectLog(t, "draining")
		kept.checkAlive(t)
		kept.Close()
		if code := p.wait(t, 10*time.Second); code != 0 {
			t.Errorf("ended with %d", code)
		}
		if _, err := net.Dial("tcp", addr); err == nil {
			t.Error("somebody listens")
		}
	})
}
