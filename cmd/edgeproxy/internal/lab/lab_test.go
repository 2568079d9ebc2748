package lab

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/geo/mmdb"
	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/rs/zerolog"
	"go.uber.org/goleak"
)

// TestMain ignores a goroutine of memberlist that may run for one more probe interval; see
// membership.Linger.
func TestMain(m *testing.M) {
	testkit.TempDirInMemory()
	if err := flag.Set("test.parallel", "4"); err != nil { // labs mostly wait
		panic(err)
	}
	goleak.VerifyTestMain(tempDirCheck{m}, goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode"))
}

// tempDirCheck sets TMPDIR for the tests, and fails if something is left in it.
type tempDirCheck struct{ *testing.M }

func (m tempDirCheck) Run() int {
	tmp, err := os.MkdirTemp("", "edgeproxy-test-")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(tmp)
	if err := os.Setenv("TMPDIR", tmp); err != nil {
		panic(err)
	}
	code := m.M.Run()
	if left, _ := filepath.Glob(filepath.Join(tmp, "*")); len(left) > 0 {
		fmt.Println("FAIL: left behind:", left)
		return 1
	}
	return code
}

func mustParse(t *testing.T, text string) []Step {
	t.Helper()
	steps, err := ParseScript(text)
	if err != nil {
		t.Fatal(err)
	}
	return steps
}

// TestRun runs a lab with every kind of step except rush, break and those of maintenance, and checks the report.
func TestRun(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	tableBytes := 0
	report, err := Run(t.Context(), Config{
		Script: mustParse(t, "kill, revive, cut, heal, weight, drain, undrain, join us-sjc"), Log: zerolog.Nop(),
		Say:  func(at time.Duration, line string) { t.Logf("%6.2fs  %s", at.Seconds(), line) },
		Show: func(r *Report) { tableBytes += len(r.Table()) },
	})
	if err != nil {
		t.Fatal(err)
	}
	if !report.OK() || report.Interrupted {
		t.Error(report.Table() + report.Verdicts())
	}
	checkWidth(t, report)
	if len(report.Faults) != 8 || len(report.Clients) < 5 || len(report.POPs) != 4 || len(report.Backends) != 12 || tableBytes == 0 {
		t.Errorf("%d steps, %d countries, %d POPs, %d backends; want 8, 5 and more, 4, 12", len(report.Faults), len(report.Clients), len(report.POPs), len(report.Backends))
	}
	for _, p := range report.POPs {
		if p.Connections == 0 || p.Cut {
			t.Errorf("%+v: want clients, and no cut", p)
		}
	}
	if report.Added.Samples == 0 || report.Propagation.Samples == 0 || report.Propagation.P50 <= 0 {
		t.Errorf("added %+v, propagation %+v: want figures", report.Added, report.Propagation)
	}
	if body, err := json.Marshal(report); err != nil || strings.Contains(string(body), "null") {
		t.Errorf("as JSON %v: want no null: %s", err, body)
	}
}

// TestRushAndBreak checks that one hard limit holds for all POPs, also for one that has joined, and that all
// POPs take a backend out that answers 500.
func TestRushAndBreak(t *testing.T) {
	needs.Declare(t, needs.Time)
	report, err := Run(t.Context(), Config{Script: mustParse(t, "rush, break web-eu, join, rush"), Users: 10, Log: zerolog.Nop(),
		Say: func(at time.Duration, line string) { t.Logf("%6.2fs  %s", at.Seconds(), line) }})
	if err != nil {
		t.Fatal(err)
	}
	checkWidth(t, report)
	text := report.Table() + report.Verdicts()
	for _, want := range []string{
		`web-eu up 1 \d+ \d+ \d+ [1-9]`,
		`tickets up 1 \d+ peak [1-9]\d+, hard limit 24`,
		`share one hard limit \(pop-sa \d+ \+ pop-us \d+ \+ pop-eu \d+ = \d+, limit 24; [1-9]\d* went to other backends, 0 failed`,
		`share one hard limit .* pop-ap \d+ = \d+, limit 24`,
		`every POP knows the load of the whole mesh \(\d+ connections`,
		`every POP takes web-eu out.*then 10 served, 0 failed`,
		`web-eu gets its visitors back`,
	} {
		if !report.OK() || !regexp.MustCompile(want).MatchString(unfold(text)) {
			t.Fatalf("want no failure, and %s in:\n%s", want, text)
		}
	}
}

// TestSmallestLab runs a lab with one POP and one backend.
func TestSmallestLab(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	report, err := Run(t.Context(), Config{POPs: 1, Backends: 1, Users: 5, Duration: 500 * time.Millisecond, Log: zerolog.Nop()})
	if err != nil || !report.OK() || len(report.NotPlayed) != len(defaultParts) {
		t.Fatalf("%+v, %v", report, err)
	}
}

// TestInterrupted checks that an interrupted lab still returns its results.
func TestInterrupted(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	report, err := Run(ctx, Config{Script: mustParse(t, "cut, wait 1h"), Log: zerolog.Nop(), Show: func(r *Report) {
		if len(r.Faults) > 0 {
			cancel()
		}
	}})
	if err != nil || !report.OK() || !report.Interrupted || report.Connections == 0 {
		t.Fatalf("%+v, %v", report, err)
	}
}

// TestImpossibleSteps checks that an impossible step of a script ends the lab with an error. If a
// user has requested the step by a key, the lab only reports the reason and continues.
func TestImpossibleSteps(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	report, err := Run(t.Context(), Config{Script: mustParse(t, "heal"), Log: zerolog.Nop()})
	if err == nil || report == nil || !strings.Contains(err.Error(), "heal") {
		t.Errorf("%v, %v: want an error that names the step, and the report", report, err)
	}
	keys := make(chan Step, 3)
	keys <- Step{Verb: "break", Args: []string{"eu-node-1"}}
	keys <- Step{Verb: "revive"}
	keys <- Step{Verb: "weight"}
	close(keys)
	var lines strings.Builder
	report, err = Run(t.Context(), Config{Keys: keys, Log: zerolog.Nop(), Say: func(_ time.Duration, line string) { lines.WriteString(line + "\n") }})
	if err != nil || !report.OK() || len(report.Faults) != 1 || !strings.Contains(lines.String(), "cannot revive") {
		t.Errorf("%v, %+v:\n%s", err, report, lines.String())
	}
	if want := "choose one of web-sa, web-us, web-eu"; !strings.Contains(lines.String(), want) {
		t.Errorf("want %q in:\n%s", want, lines.String())
	}
}

func TestInvalidConfig(t *testing.T) {
	for _, cfg := range []Config{{POPs: 9}, {Backends: 65}, {Users: -1}, {Users: 60, Backends: 3}} {
		if _, err := Run(t.Context(), cfg); err == nil {
			t.Errorf("%+v was taken", cfg)
		}
	}
}

// TestClients checks that each client is in another country, and that each region has one.
func TestClients(t *testing.T) {
	table, err := geo.NewTable(nil)
	if err != nil {
		t.Fatal(err)
	}
	resolver, err := mmdb.New(mmdb.Config{}, table)
	if err != nil {
		t.Fatal(err)
	}
	all, err := locateClients(resolver)
	if err != nil {
		t.Fatal(err)
	}
	countries := map[string]bool{}
	perRegion := map[geo.Region]int{}
	for _, c := range all {
		if !c.place.At.Known() || countries[c.place.Country] {
			t.Errorf("%s is in %q: want a country with a place, each once", c.addr, c.place.Country)
		}
		countries[c.place.Country] = true
		perRegion[c.place.Region]++
		if n := c.sameNetwork(resolver, 77); resolver.Lookup(n).Country != c.place.Country {
			t.Errorf("%s, in the network of %s, is in another country", n, c.addr)
		}
	}
	for _, r := range []geo.Region{geo.SA, geo.US, geo.EU, geo.AP, geo.AF} {
		if perRegion[r] == 0 {
			t.Errorf("no client is in %s", r)
		}
	}
}

// TestTempDirs checks that a new lab removes the directories of killed labs, but not those of
// running labs or of other programs.
func TestTempDirs(t *testing.T) {
	tmp := t.TempDir()
	t.Setenv("TMPDIR", tmp)
	running, err := newTempDir()
	if err != nil {
		t.Fatal(err)
	}
	killed := filepath.Join(tmp, dirPrefix+"1")
	other := filepath.Join(tmp, "edgeproxy-1")
	starting := filepath.Join(tmp, dirPrefix+"2")
	for _, dir := range []string{killed, other, starting} {
		if err := os.MkdirAll(filepath.Join(dir, "pop-sa"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(killed, lockName), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	latest, err := newTempDir()
	if err != nil {
		t.Fatal(err)
	}
	for dir, stays := range map[string]bool{killed: false, other: true, starting: true, running.path: true, latest.path: true} {
		if _, err := os.Stat(dir); (err == nil) != stays {
			t.Errorf("%s is there: %v, want %v", dir, err == nil, stays)
		}
	}
	for _, d := range []*tempDir{running, latest} {
		if err := d.remove(); err != nil {
			t.Error(err)
		}
	}
}

func TestKilledPOPIsToldToTheTeam(t *testing.T) {
	needs.Declare(t, needs.Time)
	said := ""
	report, err := Run(t.Context(), Config{Script: mustParse(t, "kill pop-us"), Users: 2, Log: zerolog.Nop(),
		Say: func(_ time.Duration, line string) { said += line + "\n" }})
	if err != nil || !strings.Contains(said, "chat> outage begins: POP pop-us") || !strings.Contains(said, "chat> outage ends: POP pop-us") {
		t.Fatalf("%v:\n%s", err, said)
	}
	t.Log(said, report.Verdicts())
}
