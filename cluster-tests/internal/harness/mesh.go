package harness

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	mathrand "math/rand/v2"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// ConvergeTimeout is the time limit for what a mesh should do within a second. It is shorter than the
// minute after which a POP syncs as a fallback, so that a lost change still fails a test.
const ConvergeTimeout = 30 * time.Second

// Mesh is a set of POPs with the same cluster key. The first POP is the seed of the others.
type Mesh struct {
	Key  string
	POPs []*POP

	// NoBarrier lets the helpers that write return before the other POPs serve by the write.
	NoBarrier bool
}

// NewMesh starts a mesh of n POPs and waits until all know each other. Their regions are sa, us, eu,
// ap and af in turn. Clients are not bound to backends.
func NewMesh(t testing.TB, n int, env ...string) *Mesh {
	t.Helper()
	m := PlanMesh(t, n, env...)
	m.Start(t)
	return m
}

// PlanMesh is NewMesh without starting the POPs.
func PlanMesh(t testing.TB, n int, env ...string) *Mesh {
	t.Helper()
	m := &Mesh{Key: NewKey()}
	for range n {
		m.Add(t, env...)
	}
	return m
}

// NewKey returns a new cluster key in the format of "edgeproxy keygen", which TestKeygen checks.
func NewKey() string {
	secret := make([]byte, 32)
	rand.Read(secret)
	return base64.StdEncoding.EncodeToString(secret)
}

// Add adds a POP to the mesh without starting it.
func (m *Mesh) Add(t testing.TB, env ...string) *POP {
	t.Helper()
	gossip, sync := OwnAddrs(t)
	all := []string{
		"EDGEPROXY_CLUSTER_KEY=" + m.Key, "EDGEPROXY_GOSSIP_ADDR=" + gossip, "EDGEPROXY_SYNC_ADDR=" + sync,
		"EDGEPROXY_REGION=" + []string{"sa", "us", "eu", "ap", "af"}[len(m.POPs)%5], NoAffinity,
	}
	if len(m.POPs) > 0 {
		all = append(all, "EDGEPROXY_JOIN="+m.SeedAddr())
	}
	p := NewPOP(t, append(all, env...)...)
	p.mesh = m
	m.POPs = append(m.POPs, p)
	return p
}

// SeedAddr returns the gossip address of the first POP.
func (m *Mesh) SeedAddr() string { return m.POPs[0].Setting("EDGEPROXY_GOSSIP_ADDR") }

// Setting returns the value of an environment variable of the POP, or "".
func (p *POP) Setting(name string) (value string) {
	for _, e := range p.Env {
		if v, ok := strings.CutPrefix(e, name+"="); ok {
			value = v
		}
	}
	return value
}

// SetEnv changes an environment variable of the POP from its next start on.
func (p *POP) SetEnv(name, value string) { p.Env = append(p.Env, name+"="+value) }

// OwnAddrs returns addresses for gossip and records that a POP keeps over restarts. On Linux they are
// in 127.0.0.0/8, which is all this machine, so that no other process uses them by chance.
func OwnAddrs(t testing.TB) (gossip, sync string) {
	if !testkit.HasManyHosts() {
		return lowPortAddress(t), lowPortAddress(t)
	}
	host := testkit.NewHost()
	return host + ":7946", host + ":7947"
}

// lowPortAddress returns an address of 127.0.0.1 that is free for TCP and UDP. Its port is below the ephemeral ones,
// which the kernel could give to another socket before the POP starts.
func lowPortAddress(t testing.TB) string {
	t.Helper()
	for {
		ln, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", FreeUDP(t)))
		if err == nil {
			testkit.StopListening(ln)
			return ln.Addr().String()
		} else if !errors.Is(err, syscall.EADDRINUSE) {
			t.Fatal(err)
		}
	}
}

// Start starts the first POP, then all others, and waits until they are a mesh.
func (m *Mesh) Start(t testing.TB) {
	t.Helper()
	m.POPs[0].Start(t)
	StartAll(t, m.POPs[1:]...)
	WaitForMesh(t, m.POPs...)
}

// AddRows inserts backends that refuse connections on one POP, and waits until all POPs have them.
func (m *Mesh) AddRows(t testing.TB, on *POP, ids ...string) {
	t.Helper()
	var rows []Row
	for _, id := range ids {
		rows = append(rows, BackendRow(id, "sa", RefusingAddr(t)))
	}
	on.SQL(t, InsertSQL(rows...))
	WaitForEqualRows(t, ConvergeTimeout, m.POPs...)
}

// StartAll starts POPs at the same time and waits until all are ready.
func StartAll(t testing.TB, pops ...*POP) {
	t.Helper()
	for _, p := range pops {
		p.Launch(t)
	}
	for _, p := range pops {
		p.WaitFor(t, p.CheckReady)
	}
}

// StopAll sends SIGTERM to all POPs at the same time, and waits until they have ended.
func StopAll(t testing.TB, pops ...*POP) {
	t.Helper()
	for _, p := range pops {
		_ = p.Cmd.Process.Signal(syscall.SIGTERM)
	}
	for _, p := range pops {
		if code := p.Wait(t, WaitTimeout); code != 0 {
			t.Fatalf("exit code %d after SIGTERM, want 0", code)
		}
	}
}

// NewRand returns a source of random numbers with the seed of SeedOf.
func NewRand(t testing.TB) *mathrand.Rand {
	t.Helper()
	return mathrand.New(mathrand.NewPCG(SeedOf(t), 1))
}

// SeedOf returns the seed in CLUSTERTESTS_SEED, or 1, and logs it. The variants set a new one in each run.
func SeedOf(t testing.TB) uint64 {
	t.Helper()
	seed, err := strconv.ParseUint(os.Getenv("CLUSTERTESTS_SEED"), 10, 64)
	if err != nil {
		seed = 1
	}
	t.Logf("CLUSTERTESTS_SEED=%d", seed)
	return seed
}

// Rounds returns the number of rounds for a test: all in its long form, else few.
func Rounds(few, all int) int {
	if needs.Long() {
		return all
	}
	return few
}

// Quantiles returns p50, p99, the longest duration and their number, as text.
func Quantiles(d []time.Duration) string {
	s := slices.Sorted(slices.Values(d))
	if len(s) == 0 {
		return "none"
	}
	at := func(q float64) time.Duration {
		return s[min(len(s)-1, int(q*float64(len(s))))].Round(100 * time.Microsecond)
	}
	return fmt.Sprintf("p50 %s p99 %s max %s of %d", at(0.5), at(0.99), at(1), len(s))
}

// SortedKeys returns the keys in order.
func SortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
