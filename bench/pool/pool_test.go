//go:build linux && slow

package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestTargetsServeTheTrace(t *testing.T) {
	needs.Declare(t, needs.Variant, needs.Root, needs.Debian("haproxy", "iproute2"))
	for _, args := range []string{"-targets hard,leastconn,spill,central", "-setup cut -apart 10ms -targets regional-pairs,spill,central"} {
		wantServed(t, args+" -seeds 1 -window 1s -json")
	}
}

func wantServed(t *testing.T, args string) {
	cfg, err := parseFlags(strings.Fields(args))
	if err != nil {
		t.Fatal(err)
	}
	cfg.warmUp = 0
	var out bytes.Buffer
	if err := run(t.Context(), cfg, &out); err != nil {
		t.Fatal(err)
	}
	var report map[string][]summary
	if err := json.Unmarshal(out.Bytes(), &report); err != nil {
		t.Fatal(err)
	}
	for _, target := range cfg.targets {
		if got := report[target.name]; len(got) != 1 || got[0].Failed == got[0].Requests || got[0].Mean <= 0 {
			t.Errorf("%s: %+v, want the figures of served requests", target.name, got)
		}
	}
}

func TestTraceFollowsItsSeedAndLoad(t *testing.T) {
	const minWork, maxWork = jobWork, workRange * jobWork
	s := setup{proxies: 4, backends: 4, workers: 2, minWork: minWork, window: time.Minute, load: 0.5}
	trace := newTrace(1, s)
	if !slices.Equal(trace, newTrace(1, s)) || trace[0].at == newTrace(2, s)[0].at {
		t.Error("want the same trace for the same seed, and only for that")
	}
	var total, last time.Duration
	for _, r := range trace {
		if r.at < last || r.at > time.Minute || r.work < minWork || r.work > maxWork {
			t.Fatalf("%+v follows a request at %s", r, last)
		}
		total, last = total+r.work, r.at
	}
	if want := 8 * time.Minute / 2; total < want || total > want+maxWork {
		t.Errorf("the work is %s, want %s", total, want)
	}
}

func TestBusyBackendQueuesAndMarksARequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, start := newBackend(1), time.Now()
		wasBusy := func() bool {
			w := httptest.NewRecorder()
			b.ServeHTTP(w, httptest.NewRequest(http.MethodPost, "/?work=1s", nil))
			return w.Header().Get(busyHeader) != ""
		}
		go wasBusy()
		synctest.Wait()
		if second, third := wasBusy(), wasBusy(); !second || third || time.Since(start) != 3*time.Second {
			t.Errorf("busy: %t and %t after %s, want true and false after 3s", second, third, time.Since(start))
		}
	})
}

func TestTableJoinsTheSeeds(t *testing.T) {
	targets, _ := pickTargets("hard,spill")
	for _, c := range []struct {
		second       outcome
		line, remark string
	}{
		{outcome{wait: 3 * time.Second, wasBusy: true}, "hard 1000 3000 2000 3000 0 0 1", "is met"},
		{outcome{wait: 7 * time.Second}, "hard 1000 7000 4000 7000 0 1 0", "is MISSED"},
		{outcome{err: errors.New("503")}, "hard 1000 0 500 1000 1 0 0", "is MISSED hard: the first failure was: 503"},
		{outcome{lag: time.Second}, "hard 1000 0 500 1000 0 0 0", "too busy"},
	} {
		var out strings.Builder
		err := writeTable(&out, []result{
			{targets[0], [][]outcome{{{wait: time.Second}}, {c.second}}},
			{targets[1], [][]outcome{{{wait: 4 * time.Second}}, {{wait: 4 * time.Second}}}},
		}, allSetups[0])
		if words := strings.Join(strings.Fields(out.String()), " "); err != nil || !strings.Contains(words, c.line) || !strings.Contains(words, c.remark) {
			t.Errorf("want %q and %q: %v\n%s", c.line, c.remark, err, &out)
		}
	}
}

func TestGoalsApplyOnlyToTheirSetups(t *testing.T) {
	for args, want := range map[string]float64{
		"-targets hard":                                 0.7,
		"-targets hard -load 0.9":                       0,
		"-targets hard -setup far-jobs":                 0,
		"-targets regional":                             0,
		"-targets regional -setup far-jobs-hot":         1.1,
		"-targets regional-get -setup far-hot":          1.2,
		"-targets regional-pairs -setup far-jobs":       1.25,
		"-targets regional-pairs -setup cut":            0,
		"-targets regional -setup far-jobs -apart 80ms": 0,
	} {
		cfg, err := parseFlags(strings.Fields(args))
		if err != nil {
			t.Fatal(err)
		}
		if got := cfg.setup.goal(cfg.targets[0]); got != want {
			t.Errorf("%s: the goal is %g, want %g", args, got, want)
		}
	}
}

func TestBestThresholdOfSpillHasTheFewestFailures(t *testing.T) {
	with := func(after int, o outcome) result {
		return result{target{name: "spill", spillAfter: after}, [][]outcome{{o}}}
	}
	best := keepBest([]result{with(0, outcome{wait: 3 * time.Second}), with(1, outcome{wait: time.Second}), with(2, outcome{err: errors.New("503")})})
	if len(best) != 1 || best[0].target.spillAfter != 1 {
		t.Errorf("got %+v, want only the threshold 1", best)
	}
}

func TestInvalidArguments(t *testing.T) {
	for args, want := range map[string]string{
		"hard":                 `argument "hard"`,
		"-setup x":             `setup "x"`,
		"-apart 80ms":          "only one region",
		"-setup far -apart 0s": "-apart 0s",
		"-seeds 0":             "-seeds 0",
		"-window 0s":           "-window 0s",
		"-load NaN":            "-load NaN",
		"-targets hard,x":      `target "x"`,
	} {
		if _, err := parseFlags(strings.Fields(args)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", args, err, want)
		}
	}
}
