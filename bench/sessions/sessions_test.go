//go:build linux && slow

package main

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestTargetsPlayAllSituations(t *testing.T) {
	needs.Declare(t, needs.Variant, needs.Root, needs.Debian("haproxy", "iproute2"))
	cfg, err := parseFlags(strings.Fields("-targets key,table,hash -seeds 1 -clients 4"))
	if err != nil {
		t.Fatal(err)
	}
	cfg.warmUp = 0
	var out strings.Builder
	if err := run(t.Context(), cfg, &out); err != nil || !strings.Contains(out.String(), "0: met") {
		t.Errorf("want a table with a goal that is met: %v\n%s", err, &out)
	}
}

func TestFiguresOfGroups(t *testing.T) {
	if got := percentSplit([]group{{"a"}, {"a", "a"}, {"a", "b", "a"}, {"b", "b"}}); got != 25 {
		t.Errorf("%v %% are split, want 25", got)
	}
	if got := busiestToMean(group{"a", "b", "a", "c"}); got != 2 {
		t.Errorf("the busiest has %v times the mean, want 2: an idle backend counts", got)
	}
}

func TestOneSeedCanMissAGoal(t *testing.T) {
	targets, _ := pickTargets("key,hash")
	values := figures.Values{rowMoved: {"key": {0, 0}, "hash": {0, 5}}, rowBusiest: {"key": {1.1, 1.3}, "hash": {1.7, 1.7}}}
	var out strings.Builder
	err := writeTable(&out, targets, values)
	for _, want := range []string{"joins, % 0: met 0 0 to 5", "mean 1.25: MISSED 1.10 to 1.30 1.70"} {
		if err != nil || !strings.Contains(strings.Join(strings.Fields(out.String()), " "), want) {
			t.Errorf("want %q: %v\n%s", want, err, &out)
		}
	}
}

func TestInvalidArguments(t *testing.T) {
	for args, want := range map[string]string{"key": `argument "key"`, "-seeds 0": "-seeds 0", "-clients 251": "-clients 251", "-targets key,x": `target "x"`} {
		if _, err := parseFlags(strings.Fields(args)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", args, err, want)
		}
	}
}
