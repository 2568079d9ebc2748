//go:build slow

package soak

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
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
	s := startSoak(t)
	defer func() { t.Log(s.journal.report()) }()
	n := newNemesis(s)

	s.withTraffic(func() { pause(t.Context(), 15*time.Second) }) // POPs open their links at the first use
	s.measureBaseline()
	for end := time.Now().Add(duration); time.Now().Before(end); {
		lapEnd := time.Now().Add(min(lapTime, time.Until(end)))
		s.withTraffic(func() {
			for time.Now().Before(lapEnd) || !n.hasPlayedAll() {
				n.playRound()
			}
		})
		s.checkWrites()
		s.checkLeaks()
		s.checkServing()
		s.journal.judge(t)
		s.logf("at rest: %s", s.journal.progress())
	}
	for _, feature := range features {
		if s.journal.total(feature) == 0 {
			t.Errorf("the soak has had no %s", feature)
		}
	}
}

// keepAlive is the time for which a POP keeps an idle connection to a backend.
const keepAlive = 2 * time.Second

// app is an HTTP service.
type app struct {
	name, flags string
	port        int
	hard        int  // the limit of each backend; 0: none
	hasLeases   bool // it has fewer slots than the mesh has POPs
}

var (
	chat   = &app{name: "chat", port: 9001, flags: "--affinity-key query:room --affinity-ttl 600 --end-connections down,drained"}
	orders = &app{name: "orders", port: 9002, flags: "--affinity-ttl 0", hard: 2, hasLeases: true}
	shop   = &app{name: "shop", port: 9003, flags: "--affinity-ttl 0 --retry --regional-queues", hard: 6}
	jobs   = &app{name: "jobs", port: 9004, flags: "--affinity-ttl 0 --long-jobs --queue-timeout 20s", hard: 2, hasLeases: true}
	apps   = []*app{chat, orders, shop, jobs}
)

var popNames = []string{"eu-1", "eu-2", "eu-3", "us-1", "us-2", "ap-1"}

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
}

// soak is the mesh with its backends. These and the clients are on a further host, which each POP reaches without delay.
type soak struct {
	t        *testing.T
	mesh     *harness.Mesh
	network  *harness.Namespaces
	token    string // for the API of all POPs
	pops     []*pop
	backends []*backend
	rows     []*row // of the operator
	journal  *journal
}

func startSoak(t *testing.T) *soak {
	s := &soak{t: t, mesh: harness.PlanMesh(t, 0), network: harness.NewNamespaces(t, harness.SeedOf(t), false), token: harness.NewKey(), journal: newJournal()}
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
	s.checkServing()
	return s
}

func (s *soak) addPOP(name string) {
	region, _, _ := strings.Cut(name, "-")
	p := &pop{POP: s.mesh.Add(s.t, "EDGEPROXY_REGION="+region), index: len(s.pops), name: name, region: region}
	s.network.Place(p.POP)
	p.host, _, _ = strings.Cut(p.Setting("EDGEPROXY_LISTEN_ADDR"), ":")
	p.Token = s.token
	p.Env = append(p.Env, "EDGEPROXY_NODE_ID="+name, "EDGEPROXY_API_TOKEN="+s.token, "EDGEPROXY_LOG_LEVEL=info",
		"EDGEPROXY_PROXY_PROTOCOL=off", "EDGEPROXY_TRUSTED_PROXIES=", "EDGEPROXY_DRAIN_SECS=8", "EDGEPROXY_UPGRADE_DRAIN_SECS=8")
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

// logf shows progress, with the time of day that the logs of the POPs have too.
func (s *soak) logf(format string, args ...any) {
	fmt.Fprintln(s.t.Output(), clock(time.Now()), fmt.Sprintf(format, args...))
}

func clock(t time.Time) string { return t.Format("15:04:05.000") }

// pause waits for d. It returns false if ctx ends first.
func pause(ctx context.Context, d time.Duration) bool {
	return harness.WaitUntil(ctx, time.Now().Add(d))
}

func (s *soak) anyPOP() *pop { return s.pops[rand.IntN(len(s.pops))] }
