//go:build slow

package soak

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestMain(m *testing.M) { harness.Main(m) }

// lapTime is the time of traffic between two checks at rest. With a single check at the end, restarts would hide most leaks.
const lapTime = 5 * time.Minute

func TestMeshSoak(t *testing.T) {
	needs.Declare(t, needs.Variant, needs.Root)
	duration := cmp.Or(time.Duration(*harness.Minutes*float64(time.Minute)), 30*time.Minute)
	if deadline, ok := t.Deadline(); ok && time.Until(deadline) < duration+lapTime {
		t.Fatalf("the soak can take %s: give a longer -timeout", duration+lapTime)
	}
	chosen, err := chosenFaults()
	if err != nil {
		t.Fatal(err)
	}
	s := startSoak(t)
	defer func() {
		s.judge() // a fatal error can end a lap early
		t.Log(s.journal.report())
	}()
	n := &nemesis{soak: s, rand: harness.NewRand(t), chosen: chosen}

	s.withTraffic(func() { pause(t.Context(), 15*time.Second) }) // POPs open their links at the first use
	s.measureBaseline()
	for end := time.Now().Add(duration); time.Now().Before(end); {
		lapEnd := time.Now().Add(min(lapTime, time.Until(end)))
		s.withTraffic(func() {
			for time.Now().Before(lapEnd) || !n.hasPlayedAll() {
				n.playRound()
				s.judge()
			}
		})
		s.checkWrites()
		s.checkLeaks()
		s.checkServing()
		s.judge()
		s.logf("at rest: %s", s.journal.progress())
		n.chooseVeteran()
	}
	if *faultsFlag != "" { // some features need certain faults
		return
	}
	for _, feature := range features {
		if s.journal.total(feature) == 0 {
			t.Errorf("the soak has had no %s", feature)
		}
	}
}

const (
	keepAlive  = 2 * time.Second // for which a POP keeps an idle connection to a backend
	sleepAfter = time.Second     // the agents' --sleep-after
	drainTime  = 8 * time.Second // of a POP that stops
)

// app is an HTTP service.
type app struct {
	name, flags string
	port        int
	hard        int  // the limit of each backend; 0: none
	hasLeases   bool // it has fewer slots than the mesh has POPs
	sleeps      bool // the agents stop its idle backends
}

var (
	chat   = &app{name: "chat", port: 9001, flags: "--affinity-key query:room --affinity-ttl 600 --end-connections down,drained"}
	orders = &app{name: "orders", port: 9002, flags: "--affinity-ttl 0", hard: 2, hasLeases: true}
	shop   = &app{name: "shop", port: 9003, flags: "--affinity-ttl 0 --retry --regional-queues", hard: 6}
	jobs   = &app{name: "jobs", port: 9004, flags: "--affinity-ttl 0 --long-jobs --queue-timeout 20s", hard: 2, hasLeases: true, sleeps: true}
	// builds always has a long queue, which an old process keeps after an upgrade.
	builds = &app{name: "builds", port: 9005, flags: "--affinity-ttl 0 --long-jobs --queue-timeout 30s", hard: 1, hasLeases: true}
	// db is always full, with sessions that outlast a short cut.
	db = &app{name: "db", port: 9006, flags: "--affinity-ttl 0 --long-jobs", hard: 10}
	// model has one backend, and the fallback spare.
	model = &app{name: "model", port: 9007, flags: "--affinity-ttl 0 --long-jobs --queue-timeout 10s --fallback spare", hard: 2, hasLeases: true, sleeps: true}
	apps  = []*app{chat, orders, shop, jobs, builds, db, model}

	// spare has no service, so it inherits the limit of model.
	spare = &app{name: "spare", hard: model.hard, hasLeases: true}
)

var popNames = []string{"eu-1", "eu-2", "eu-3", "us-1", "us-2", "ap-1"}

func popsOf(region string) []string {
	return slices.DeleteFunc(slices.Clone(popNames), func(name string) bool { return !strings.HasPrefix(name, region+"-") })
}

// roundTrips has the distances between regions, in the order of popNames.
var roundTrips = map[[2]string]time.Duration{
	{"eu", "eu"}: 2 * time.Millisecond, {"us", "us"}: 20 * time.Millisecond,
	{"eu", "us"}: 80 * time.Millisecond, {"us", "ap"}: 140 * time.Millisecond, {"eu", "ap"}: 220 * time.Millisecond,
}

// pop is a POP with what stays the same over its restarts.
type pop struct {
	*harness.POP
	index              int // in the network
	name, region, host string
	baseline           resources
	oldPIDs            []int  // the processes that upgrades have replaced in this round
	isBack             func() // ends the period in which the POP is away
}

// soak is the mesh with its backends. These and the clients are on a further host, which each POP reaches without delay.
type soak struct {
	t        *testing.T
	mesh     *harness.Mesh
	network  *harness.Namespaces
	token    string // for the API of all POPs
	pops     []*pop
	backends []*backend
	journal  *journal
	seed     uint64

	mu   sync.Mutex
	rows []*row // of the operator
}

func startSoak(t *testing.T) *soak {
	seed := harness.SeedOf(t)
	s := &soak{t: t, mesh: harness.PlanMesh(t, 0), network: harness.NewNamespaces(t, seed, true), token: harness.NewKey(), journal: newJournal(), seed: seed}
	for _, name := range popNames {
		s.addPOP(name)
	}
	s.mesh.Start(t)
	for _, a := range apps {
		harness.MustRunAt(t, s.pops[0].POP, "service add %s --mode tcp --http --listen :%d --hard %d --keep-alive %s %s", a.name, a.port, a.hard, keepAlive, a.flags)
	}
	s.addBackend(chat, "eu", "--private") // other regions reach it by links
	s.addBackend(chat, "eu")
	s.addBackend(chat, "us")
	s.addBackend(orders, "eu")
	s.addBackend(orders, "eu")
	s.addBackend(shop, "eu")
	s.addBackend(shop, "us")
	s.addBackend(jobs, "eu", "--private")
	s.addBackend(jobs, "us")
	s.addBackend(builds, "eu")
	s.addBackend(db, "eu")
	s.addBackend(model, "us")
	s.addBackend(spare, "eu")
	s.checkServing()
	s.logf("the lenders are %v in eu, and %v in us", lendersOf("eu")[:2], lendersOf("us")[:2])
	return s
}

func (s *soak) addPOP(name string) {
	region, _, _ := strings.Cut(name, "-")
	p := &pop{POP: s.mesh.Add(s.t, "EDGEPROXY_REGION="+region), index: len(s.pops), name: name, region: region}
	s.network.Place(p.POP)
	p.host, _, _ = strings.Cut(p.Setting("EDGEPROXY_LISTEN_ADDR"), ":")
	p.Token = s.token
	p.Env = append(p.Env, "EDGEPROXY_NODE_ID="+name, "EDGEPROXY_API_TOKEN="+s.token, "EDGEPROXY_LOG_LEVEL=info",
		"EDGEPROXY_PROXY_PROTOCOL=off", "EDGEPROXY_TRUSTED_PROXIES=", fmt.Sprint("EDGEPROXY_DRAIN_SECS=", drainTime.Seconds()))
	for _, peer := range s.pops {
		s.network.SetRoundTrip(peer.index, p.index, roundTrips[[2]string{peer.region, region}])
	}
	s.pops = append(s.pops, p)
	s.keepLog(name, p.Log)
}

// keepFile writes a file among the test's artifacts. Its name gets the time of day.
func (s *soak) keepFile(name, text string) {
	path := filepath.Join(s.t.ArtifactDir(), name+time.Now().Format("-150405.000000")+".txt")
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		s.t.Error(err)
	}
}

// keepLog is keepFile for a log, when the test ends.
func (s *soak) keepLog(name string, log *harness.LogBuffer) {
	s.t.Cleanup(func() { s.keepFile(name, log.String()) })
}

// logf shows progress, with the time of day that the logs of the POPs have too. A failure repeats the lines before it.
func (s *soak) logf(format string, args ...any) {
	e := event{time.Now(), fmt.Sprintf(format, args...)}
	s.journal.addEvent(e)
	fmt.Fprintln(s.t.Output(), e)
}

// judge fails the test for the findings that nothing allows. It prints the first of each series, and keeps all in a file.
func (s *soak) judge() {
	const mostPrinted, seriesGap = 20, 10 * time.Second
	var all strings.Builder
	printed, lastSeen := map[counter]int{}, map[string]time.Time{}
	for _, f := range s.journal.judge() {
		fmt.Fprintln(&all, f)
		series := f.counter.name + " " + f.subject
		if f.at.Sub(lastSeen[series]) > seriesGap && printed[f.counter] < mostPrinted {
			printed[f.counter]++
			s.t.Errorf("%v\nwith CLUSTERTESTS_SEED=%d, after:\n%s", f, s.seed, s.journal.eventsAround(f.at))
		}
		lastSeen[series] = f.at
	}
	if all.Len() > 0 {
		s.keepFile("failures", all.String())
	}
}

func clock(t time.Time) string { return t.Format("15:04:05.000") }

// pause waits for d. It returns false if ctx ends first.
func pause(ctx context.Context, d time.Duration) bool {
	return harness.WaitUntil(ctx, time.Now().Add(d))
}

func (s *soak) anyPOP() *pop { return s.pops[rand.IntN(len(s.pops))] }
