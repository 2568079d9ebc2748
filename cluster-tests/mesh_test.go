package clustertests

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"maps"
	mathrand "math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testhost"
	"golang.org/x/sync/semaphore"
)

// popSlots limits how many POPs of meshes run at the same time, because the tests may have only two
// cores, and share them with other programs.
var popSlots = semaphore.NewWeighted(allSlots)

// convergeTimeout is the time limit for what a mesh should do within a second.
const convergeTimeout = 10 * time.Second

// mesh is a set of POPs with the same cluster key. The first POP is the seed of the others.
type mesh struct {
	key  string
	pops []*pop
}

// newMesh starts a mesh of n POPs and waits until all know each other. Their regions are sa, us, eu,
// ap and af in turn. Clients are not bound to backends.
func newMesh(t testing.TB, n int, env ...string) *mesh {
	t.Helper()
	m := planMesh(t, n, env...)
	m.start(t)
	return m
}

// planMesh is newMesh without starting the POPs. It waits until there are slots for them.
func planMesh(t testing.TB, n int, env ...string) *mesh {
	t.Helper()
	taken := int64(min(n, allSlots))
	if err := popSlots.Acquire(t.Context(), taken); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { popSlots.Release(taken) })
	m := &mesh{key: newKey()}
	for range n {
		m.add(t, env...)
	}
	return m
}

// newKey returns a new cluster key in the format of "edgeproxy keygen", which TestKeygen checks.
func newKey() string {
	secret := make([]byte, 32)
	rand.Read(secret)
	return base64.StdEncoding.EncodeToString(secret)
}

// add adds a POP to the mesh without starting it.
func (m *mesh) add(t testing.TB, env ...string) *pop {
	t.Helper()
	gossip, sync := ownAddrs(t)
	all := []string{
		"EDGEPROXY_CLUSTER_KEY=" + m.key, "EDGEPROXY_GOSSIP_ADDR=" + gossip, "EDGEPROXY_SYNC_ADDR=" + sync,
		"EDGEPROXY_REGION=" + []string{"sa", "us", "eu", "ap", "af"}[len(m.pops)%5], noAffinity,
	}
	if len(m.pops) > 0 {
		all = append(all, "EDGEPROXY_JOIN="+m.seedAddr())
	}
	p := newPOP(t, append(all, env...)...)
	m.pops = append(m.pops, p)
	return p
}

// seedAddr returns the gossip address of the first POP.
func (m *mesh) seedAddr() string { return m.pops[0].setting("EDGEPROXY_GOSSIP_ADDR") }

// setting returns the value of an environment variable of the POP, or "".
func (p *pop) setting(name string) (value string) {
	for _, e := range p.env {
		if v, ok := strings.CutPrefix(e, name+"="); ok {
			value = v
		}
	}
	return value
}

// setEnv changes an environment variable of the POP from its next start on.
func (p *pop) setEnv(name, value string) { p.env = append(p.env, name+"="+value) }

// ownAddrs returns addresses for gossip and records that a POP keeps over restarts. On Linux they are
// in 127.0.0.0/8, which is all this machine, so that no other process uses them by chance.
func ownAddrs(t testing.TB) (gossip, sync string) {
	if runtime.GOOS != "linux" {
		return freeAddress(t), freeAddress(t)
	}
	host := testhost.New()
	return host + ":7946", host + ":7947"
}

// start starts the first POP, then all others, and waits until they are a mesh.
func (m *mesh) start(t testing.TB) {
	t.Helper()
	m.pops[0].start(t)
	startAll(t, m.pops[1:]...)
	waitForMesh(t, m.pops...)
}

// startAll starts POPs at the same time and waits until all are ready.
func startAll(t testing.TB, pops ...*pop) {
	t.Helper()
	for _, p := range pops {
		p.launch(t)
	}
	for _, p := range pops {
		p.waitFor(t, p.checkReady)
	}
}

// stopAll sends SIGTERM to all POPs at the same time, and waits until they have ended.
func stopAll(t testing.TB, pops ...*pop) {
	t.Helper()
	for _, p := range pops {
		_ = p.cmd.Process.Signal(syscall.SIGTERM)
	}
	for _, p := range pops {
		if code := p.wait(t, waitTimeout); code != 0 {
			t.Fatalf("exit code %d after SIGTERM, want 0", code)
		}
	}
}

// newRand returns a source of random numbers with the seed of seedOf.
func newRand(t testing.TB) *mathrand.Rand {
	t.Helper()
	return mathrand.New(mathrand.NewPCG(seedOf(t), 1))
}

// seedOf returns the seed in CLUSTERTESTS_SEED, or a new one, and logs it.
func seedOf(t testing.TB) uint64 {
	t.Helper()
	seed, err := strconv.ParseUint(os.Getenv("CLUSTERTESTS_SEED"), 10, 64)
	if err != nil {
		seed = mathrand.Uint64()
	}
	t.Logf("CLUSTERTESTS_SEED=%d", seed)
	return seed
}

// isKindEnabled reports whether EDGEPROXY_TEST contains a kind of tests that do not run by default: long
// (minutes), soak (an hour, with no other load on the machine, on Linux), netns (root on Linux), lab
// (Docker and root on Linux), packages (Docker and built packages), tools and servers (installed
// programs). Kinds are separated by commas.
func isKindEnabled(kind string) bool {
	return slices.Contains(strings.Split(os.Getenv("EDGEPROXY_TEST"), ","), kind)
}

// skipUnlessEnabled skips the test if EDGEPROXY_TEST does not contain its kind.
func skipUnlessEnabled(t testing.TB, kind string) {
	t.Helper()
	if !isKindEnabled(kind) {
		t.Skip("EDGEPROXY_TEST=" + kind + " runs this")
	}
}

// isThorough reports whether tests may take their time: with long, and without -short.
func isThorough() bool { return isKindEnabled("long") && !testing.Short() }

// rounds returns the number of rounds for a test: all if thorough, else few.
func rounds(few, all int) int {
	if isThorough() {
		return all
	}
	return few
}

// quantiles returns p50, p99, the longest duration and their number, as text.
func quantiles(d []time.Duration) string {
	s := slices.Sorted(slices.Values(d))
	if len(s) == 0 {
		return "none"
	}
	at := func(q float64) time.Duration {
		return s[min(len(s)-1, int(q*float64(len(s))))].Round(100 * time.Microsecond)
	}
	return fmt.Sprintf("p50 %s p99 %s max %s of %d", at(0.5), at(0.99), at(1), len(s))
}

// sortedKeys returns the keys in order.
func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

// TestKeygen: keygen prints a valid cluster key, and a different one each time.
func TestKeygen(t *testing.T) {
	t.Parallel()
	p := newPOP(t)
	_, one, _ := p.run(t, "keygen")
	_, other, _ := p.run(t, "keygen")
	if b, err := base64.StdEncoding.DecodeString(strings.TrimSpace(one)); err != nil || len(b) != 32 || one == other {
		t.Errorf("keygen printed %d bytes, %v, and again the same: %v", len(b), err, one == other)
	}
	p.setEnv("EDGEPROXY_CLUSTER_KEY", strings.TrimSpace(one))
	p.start(t)
}
