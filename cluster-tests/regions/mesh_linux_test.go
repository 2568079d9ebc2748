//go:build slow

package regions

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

const roundTrip = 100 * time.Millisecond // between the regions

func TestMain(m *testing.M) { harness.Main(m) }

// farMesh has one POP in us, and some in eu. Clients and backends are on a further host, which each POP reaches without delay.
type farMesh struct {
	*harness.Mesh
	network *harness.Namespaces
	sender  *harness.POP   // us-1
	homes   []*harness.POP // eu-1 and so on
	apps    atomic.Int32   // how many were added
}

// planMesh returns a mesh whose POPs have not started.
func planMesh(t *testing.T, homes int) *farMesh {
	m := &farMesh{Mesh: harness.PlanMesh(t, 0), network: harness.NewNamespaces(t, harness.SeedOf(t), false)}
	m.network.Env = []string{"EDGEPROXY_PROXY_PROTOCOL=off", "EDGEPROXY_DRAIN_SECS=30", harness.NoHealthChecks, harness.LongConnectTimeout}
	m.sender = m.addPOP(t, "us", 1)
	for i := 1; i <= homes; i++ {
		m.homes = append(m.homes, m.addPOP(t, "eu", i))
		m.network.SetRoundTrip(0, i, roundTrip)
	}
	return m
}

func (m *farMesh) addPOP(t *testing.T, region string, number int) *harness.POP {
	p := m.Add(t, "EDGEPROXY_REGION="+region)
	m.network.Place(p)
	p.SetEnv("EDGEPROXY_NODE_ID", fmt.Sprint(region, "-", number))
	p.SetEnv("EDGEPROXY_TRUSTED_PROXIES", "")
	p.Program = filepath.Join(t.TempDir(), "edgeproxy")
	installProgram(t, p, harness.Binary)
	return p
}

func startMesh(t *testing.T, homes int) *farMesh {
	m := planMesh(t, homes)
	m.Start(t)
	return m
}

// installProgram sets the program of the POP's next process.
func installProgram(t *testing.T, p *harness.POP, program string) {
	if err := os.Symlink(program, p.Program+".new"); err != nil {
		t.Fatal(err)
	}
	harness.Rename(t, p.Program+".new", p.Program)
}

// setSilent drops all packets from eu to the sender, or ends that. The sender's packets still arrive.
func (m *farMesh) setSilent(isSilent bool) {
	for i := range m.homes {
		_ = m.network.Change(1+i, 0, func(l *harness.Link) { l.Cut = isSilent }) // it cannot fail between namespaces
	}
}

// popAt returns the POP that has the address of a connection's end, or nil.
func (m *farMesh) popAt(addr string) *harness.POP {
	host, _, _ := net.SplitHostPort(addr)
	for _, p := range m.POPs {
		if hostOf(p) == host {
			return p
		}
	}
	return nil
}

func hostOf(p *harness.POP) string {
	host, _, _ := net.SplitHostPort(p.Setting("EDGEPROXY_LISTEN_ADDR"))
	return host
}

func nameOf(p *harness.POP) string { return p.Setting("EDGEPROXY_NODE_ID") }

// signalNewest sends a signal to the process that serves, which an upgrade may have started, and waits for its end.
func signalNewest(t *testing.T, p *harness.POP, signal syscall.Signal) {
	t.Helper()
	if err := syscall.Kill(p.PID, signal); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, harness.WaitTimeout, func() error { return errorUnless(!harness.IsRunning(p.PID), "the POP still runs") })
}
