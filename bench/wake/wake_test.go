//go:build linux && slow

package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestBothTargetsStartServeAndStop(t *testing.T) {
	needs.Declare(t, needs.Variant, needs.Root, needs.Debian("iproute2", "systemd"))
	cfg := config{json: true, loadTime: 100 * time.Millisecond, idleTime: 2 * time.Second, traces: []trace{
		{"day", day, []job{{kind: single, region: eu}, {kind: inRush, region: us}}},
		{"cold", cold, []job{{kind: inRush, region: ap}}},
		{"warm", warm, []job{{kind: inRush, region: eu}}},
		{"near", near, []job{{kind: lateVisit, region: us}}},
	}}
	var out bytes.Buffer
	if err := run(t.Context(), cfg, &out); err != nil {
		t.Fatal(err)
	}
	var got report
	if err := json.Unmarshal(out.Bytes(), &got); err != nil {
		t.Fatal(err)
	}
	starts, running := got.Results["starts"], got.Results["still_running"]
	if len(got.Failures) > 0 || starts.Peer.Value == 0 || starts.Own.Value == 0 || running.Peer.Value+running.Own.Value > 0 {
		t.Errorf("want no failure, and workers that have started and stopped:\n%s", &out)
	}
}

func TestTracesFollowTheirSeeds(t *testing.T) {
	if !reflect.DeepEqual(newTraces(1), newTraces(1)) || reflect.DeepEqual(newTraces(1)[0].jobs, newTraces(2)[0].jobs) {
		t.Error("want the same jobs for the same seed, and only for that")
	}
}

// appsWith returns apps whose jobs all have one outcome, and that have each started a worker once.
func appsWith(t target, wait, ran time.Duration, err error) (apps []*app) {
	for _, trace := range newTraces(1) {
		a := &app{trace: trace, target: t, workers: []*worker{{runs: []time.Duration{ran}}}}
		for _, j := range trace.jobs {
			a.outcomes = append(a.outcomes, outcome{job: j, wait: wait, err: err})
		}
		apps = append(apps, a)
	}
	return apps
}

func TestTableJudgesEachGoal(t *testing.T) {
	apps := append(appsWith(peer, time.Second, 100*time.Second, nil), appsWith(agent, 1500*time.Millisecond, 60*time.Second, errors.New("503"))...)
	var out strings.Builder
	if err := newReport(apps).writeTable(&out); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"worker-seconds 0.6 of the peer 300 180 met",
		"starts 0.5 of the peer 3 3 MISSED",
		"all jobs, s no more 1.00 1.50 MISSED",
		"in the rush, s 1.00 1.50 a rush",
		"none awake: mean wait, s 0.75 more 1.00 1.50 met",
		"after 30 s, ms 30 more 1000.0 1500.0 MISSED",
		"has failed after 1.5 s: 503",
	} {
		if !strings.Contains(strings.Join(strings.Fields(out.String()), " "), want) {
			t.Errorf("want %q:\n%s", want, &out)
		}
	}
}

func TestInvalidArguments(t *testing.T) {
	if _, err := parseFlags([]string{"day"}); err == nil || !strings.Contains(err.Error(), `argument "day"`) {
		t.Errorf("got %v, want an error that names the argument", err)
	}
}
