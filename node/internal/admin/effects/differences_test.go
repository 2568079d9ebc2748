package effects

import (
	"flag"
	"reflect"
	"slices"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/node/internal/status/warnings"
)

var steps = flag.Int("steps", 1500, "number of random changes")

// compareAllApps is Compare with all apps as candidates. With touchesAll it also compares those that have not changed.
func compareAllApps(change Change, pop POP, touchesAll bool) Report {
	c := newComparison(change, pop)
	c.addCandidates(slices.Concat(c.before.names(), c.after.names()))
	c.addNewOwners()
	return c.report(func(app string) bool { return touchesAll || c.isTouched(app) })
}

func TestEffectsAreThoseOfAComparisonOfAllApps(t *testing.T) {
	needs.Slow(t, needs.Landing)
	pop := POP{Listener: warnings.DefaultListener{Addr: ":8080"}, Names: []string{"eu-1"}, IsDown: func(*mesh.Backend) bool { return false }}
	last, reports := meshtest.Step{Followed: &mesh.Snapshot{}, Fresh: &mesh.Snapshot{}}, 0
	for step := range meshtest.RandomSteps(t, *steps) {
		expect := func(got, want Report) {
			if !reflect.DeepEqual(got, want) {
				t.Fatalf("after %v:\n%q\nof all apps:\n%q", step.Writes, got, want)
			}
		}
		got := Compare(Change{Before: last.Followed, After: step.Followed}, pop)
		expect(got, compareAllApps(Change{Before: last.Fresh, After: step.Fresh}, pop, false))
		if !slices.Equal(last.Fresh.ClientRules, step.Fresh.ClientRules) {
			onlyRules := Change{Before: last.Followed, After: new(*last.Followed)}
			onlyRules.After.ClientRules = step.Followed.ClientRules
			expect(Compare(onlyRules, pop), compareAllApps(onlyRules, pop, true))
		}
		last, reports = step, reports+min(len(got.Warnings), 1)
	}
	if reports < *steps/20 {
		t.Errorf("only %d changes had a warning", reports)
	}
}
