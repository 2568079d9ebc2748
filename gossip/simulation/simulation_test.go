package simulation

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/gossip/memnet"
	"github.com/rs/zerolog"
	"go.uber.org/goleak"
)

var (
	seed     = flag.Uint64("seed", 1, "of everything random in tests")
	showLogs = flag.Bool("mesh-log", false, "show what the POPs log")
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	latency = 80 * time.Millisecond // one way, between any two POPs
	jitter  = 10 * time.Millisecond
	// replicationTime is the longest time until a write has reached all POPs: the latency and 50
	// ms.
	replicationTime = latency + jitter + 50*time.Millisecond
)

// membershipTimeout is for changes of the membership. It includes a check for missing seeds (15 s)
// and, for a POP that missed an update, a full exchange (15 s).
const membershipTimeout = 35 * time.Second

// defaultNetwork is the network of most tests.
var defaultNetwork = memnet.Config{Latency: latency, Jitter: jitter}

// simulation has POPs on a network in memory, in virtual time.
type simulation struct {
	t         *testing.T
	net       *memnet.Net
	dir       string
	pops      []*pop
	conflicts atomic.Int64

	mu     sync.Mutex
	random *rand.Rand
}

// simulate runs f in a testing/synctest bubble. At the end it stops all POPs.
func simulate(t *testing.T, cfg memnet.Config, f func(sim *simulation)) {
	t.Helper()
	t.Logf("seed %d", *seed)
	dir := t.TempDir()
	realStart := time.Now()
	synctest.Test(t, func(t *testing.T) {
		cfg.Seed = *seed
		sim := &simulation{t: t, net: memnet.New(cfg), dir: dir, random: rand.New(rand.NewPCG(*seed, 7))}
		virtualStart := time.Now()
		t.Cleanup(func() {
			var stop sync.WaitGroup
			for _, p := range sim.pops {
				stop.Go(p.stop)
			}
			stop.Wait()
			sim.net.Close()
			time.Sleep(membership.Linger)
			if n := sim.conflicts.Load(); n > 0 {
				t.Errorf("%d reports of two live POPs with the same name", n)
			}
			t.Logf("%v of virtual time", time.Since(virtualStart).Round(time.Second))
		})
		f(sim)
	})
	t.Logf("%v of real time", time.Since(realStart).Round(time.Millisecond))
}

func (sim *simulation) randomFloat() float64 {
	sim.mu.Lock()
	defer sim.mu.Unlock()
	return sim.random.Float64()
}

// randomInt returns a number in [0, n).
func (sim *simulation) randomInt(n int) int {
	sim.mu.Lock()
	defer sim.mu.Unlock()
	return sim.random.IntN(n)
}

func (sim *simulation) randomDuration(shortest, longest time.Duration) time.Duration {
	return shortest + time.Duration(sim.randomFloat()*float64(longest-shortest))
}

func clusterKey(t *testing.T, letter string) identity.Key {
	t.Helper()
	k, err := identity.ParseKey(strings.Repeat(letter, 43) + "=")
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// addPOP adds a POP and does not start it. It joins at the first POP.
func (sim *simulation) addPOP(name string) *pop {
	sim.t.Helper()
	key, _, err := identity.LoadNode(filepath.Join(sim.dir, name+".key"))
	if err != nil {
		sim.t.Fatal(err)
	}
	p := &pop{
		sim: sim, name: name, ip: fmt.Sprintf("10.0.0.%d", len(sim.pops)+1), join: []string{"10.0.0.1"}, nodeKey: key, store: newStore(name),
		keySlot: make(chan struct{}, 1), keyring: identity.NewKeyring(clusterKey(sim.t, "A")), snapshot: filepath.Join(sim.dir, name+".serf"),
	}
	p.knownPeers.addrs = map[string]string{}
	if *showLogs {
		p.failures.console = &zerolog.ConsoleWriter{Out: os.Stderr, NoColor: true, TimeFormat: "04:05.000"}
	}
	sim.pops = append(sim.pops, p)
	return p
}

// startMesh starts n POPs, a, b, c …, and waits until they have joined and have the same rows.
func (sim *simulation) startMesh(n int) []*pop {
	sim.t.Helper()
	for i := range n {
		sim.addPOP(string(rune('a' + i)))
	}
	for _, p := range sim.pops {
		p.start()
	}
	sim.waitFor(membershipTimeout, "joined", func() bool { return fullyConnected(sim.pops) })
	sim.waitFor(5*time.Second, "equal", func() bool { return sameRows(sim.pops) })
	return sim.pops
}

// fullyConnected reports whether each of these POPs lists all of them as alive and has a stream to
// each other one.
func fullyConnected(pops []*pop) bool {
	for _, p := range pops {
		inc := p.current.Load()
		if inc == nil {
			return false
		}
		alive, streams := map[string]bool{}, map[string]bool{}
		for _, m := range inc.pool.Members() {
			alive[m.Name] = m.Status == membership.StatusAlive
		}
		for _, s := range inc.replicator.Peers() {
			streams[s.Node] = s.Connected
		}
		for _, q := range pops {
			if !alive[q.name] || p != q && !streams[q.name] {
				return false
			}
		}
	}
	return true
}

// sameRows reports whether these POPs have the same rows, and none in quarantine.
func sameRows(pops []*pop) bool {
	first := pops[0].store.heads()
	for _, p := range pops[1:] {
		if h := p.store.heads(); !h.Covers(first) || !first.Covers(h) {
			return false
		}
	}
	_, sum, _, _ := pops[0].store.summary()
	return !slices.ContainsFunc(pops, func(p *pop) bool {
		_, s, _, held := p.store.summary()
		return s != sum || held > 0
	})
}

// waitFor waits until ok returns true, and returns how long that took in virtual time. After the
// limit it logs the state of all POPs and ends the test.
func (sim *simulation) waitFor(limit time.Duration, what string, ok func() bool) time.Duration {
	sim.t.Helper()
	begin := time.Now()
	for !ok() {
		if time.Since(begin) > limit {
			sim.logPOPs()
			sim.t.Fatalf("not %s within %v (seed %d)", what, limit, *seed)
		}
		synctest.Sleep(max(time.Millisecond, time.Since(begin)/100)) // each check costs real time
	}
	return time.Since(begin)
}

// logPOPs logs one line about each POP.
func (sim *simulation) logPOPs() {
	sim.t.Helper()
	for _, p := range sim.pops {
		sim.t.Log(p.status())
	}
}

// timeWrite writes on one POP and returns how long the write took to reach the others.
func (sim *simulation) timeWrite(limit time.Duration, from *pop, to []*pop) time.Duration {
	sim.t.Helper()
	stamp := from.write("probe-"+from.name, sim.randomInt(1<<30))
	return sim.waitFor(limit, "at "+joinNames(to)+" from "+from.name, func() bool { return haveWrite(to, "probe-"+from.name, stamp) })
}

func haveWrite(pops []*pop, id string, stamp crdt.Stamp) bool {
	return !slices.ContainsFunc(pops, func(p *pop) bool { return p.cell(id).Stamp != stamp })
}

func joinNames(pops []*pop) string {
	var all []string
	for _, p := range pops {
		all = append(all, p.name)
	}
	return strings.Join(all, " ")
}

// failureCount returns how often these POPs have listed any member as failed.
func failureCount(pops []*pop) (n int64) {
	for _, p := range pops {
		n += p.failures.count.Load()
	}
	return n
}

// except returns the POPs that are not excluded.
func except(pops []*pop, excluded ...*pop) (rest []*pop) {
	for _, p := range pops {
		if !slices.Contains(excluded, p) {
			rest = append(rest, p)
		}
	}
	return rest
}

func ips(pops []*pop) (all []string) {
	for _, p := range pops {
		all = append(all, p.ip)
	}
	return all
}

func medianAndMax(all []time.Duration) (median, longest time.Duration) {
	slices.Sort(all)
	return all[len(all)/2], all[len(all)-1]
}
