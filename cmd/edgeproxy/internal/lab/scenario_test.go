package lab

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
)

// TestAllowedRegions checks which regions may serve a client.
func TestAllowedRegions(t *testing.T) {
	all := snapshot{geo.SA: serving, geo.US: serving, geo.EU: serving}
	for _, c := range []struct {
		name                string
		snapshot            snapshot
		client, pop, served geo.Region
		want                bool
	}{
		{"its region", all, geo.EU, geo.US, geo.EU, true},
		{"not its POP's, while its own serves", all, geo.EU, geo.US, geo.US, false},
		{"its POP's, where its own has nothing", all, geo.AF, geo.US, geo.US, true},
		{"no third one then", all, geo.AF, geo.US, geo.SA, false},
		{"its POP's, while its own is drained", snapshot{geo.EU: notServing, geo.US: serving}, geo.EU, geo.US, geo.US, true},
		{"not its own, while that is drained", snapshot{geo.EU: notServing, geo.US: serving}, geo.EU, geo.US, geo.EU, false},
		{"its own, while that changes", snapshot{geo.EU: changing, geo.US: serving}, geo.EU, geo.US, geo.EU, true},
		{"its POP's, while its own changes", snapshot{geo.EU: changing, geo.US: serving}, geo.EU, geo.US, geo.US, true},
		{"no third one while its own changes", snapshot{geo.EU: changing, geo.US: serving, geo.SA: serving}, geo.EU, geo.US, geo.SA, false},
		{"any, where neither serves", snapshot{geo.SA: serving}, geo.EU, geo.US, geo.SA, true},
	} {
		if got := c.snapshot.allows(c.client, c.pop, c.served); got != c.want {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}

// TestRegionState checks that a region must serve as long as one of its backends does, and that
// changes are only expected when all POPs know them.
func TestRegionState(t *testing.T) {
	history := stateHistory{backends: map[string]*backendState{}}
	history.add("a", geo.SA)
	history.add("b", geo.SA)
	if got := history.state(geo.SA); got != changing {
		t.Errorf("new: %v, want changing", got)
	}
	history.markPropagated([]string{"a", "b"})
	first := history.latest()
	history.change([]string{"a"}, func(state *backendState) { state.dead = true })
	if got := history.state(geo.SA); got != serving {
		t.Errorf("one dead: %v, want serving", got)
	}
	history.change([]string{"a", "b"}, func(state *backendState) { state.draining = true })
	history.markPropagated([]string{"a", "b"})
	if got := history.state(geo.SA); got != notServing || len(history.since(first)) != 3 {
		t.Errorf("drained: %v after %v, want notServing after changing", got, history.since(first))
	}
}

// TestFailedInvariants checks that each invariant about all clients can fail.
func TestFailedInvariants(t *testing.T) {
	table, err := geo.NewTable(nil)
	if err != nil {
		t.Fatal(err)
	}
	from := func(country string) session {
		p, _ := table.Place(country)
		return session{client: client{place: p}, pop: &pop{name: "pop-eu"}, backend: "b", region: geo.EU}
	}
	failed, wrongRegion, backendDied := from("FR"), from("FR"), from("FR")
	failed.err, wrongRegion.wrongRegion = errors.New("reset"), true
	backendDied.err, backendDied.backendDied = errors.New("reset"), true
	for name, c := range map[string]struct {
		sessions []session
		failed   []int // indexes of the invariants that must fail
	}{
		"all well":                     {[]session{from("DE"), from("FR")}, nil},
		"a country without service":    {[]session{from("DE"), failed}, []int{0, 1}},
		"a failed connection":          {[]session{from("FR"), failed}, []int{1}},
		"a client in another region":   {[]session{from("DE"), wrongRegion}, []int{2}},
		"one that broke with its node": {[]session{from("FR"), backendDied}, nil},
	} {
		r := labRun{stats: newStats(), table: table, start: time.Now()}
		for _, sess := range c.sessions {
			r.stats.add(&sess)
		}
		out := &Report{Backends: []Backend{{ID: "b", Peak: 1, HardLimit: 1}}}
		r.addCounts(out)
		for i, inv := range out.Invariants {
			if inv.OK == slices.Contains(c.failed, i) {
				t.Errorf("%s: %q is %v (%s)", name, inv.Name, inv.OK, inv.Detail)
			}
		}
	}
	r := labRun{stats: newStats(), table: table}
	out := &Report{Backends: []Backend{{ID: "b", Peak: 2, HardLimit: 1}}}
	if r.addCounts(out); out.Invariants[3].OK {
		t.Error("two connections of one pass for the hard limit")
	}
}

// TestWrittenRows checks that every difference between a database and what was written is found.
func TestWrittenRows(t *testing.T) {
	written := writtenRows{rows: map[string]map[string]any{}}
	written.set("a", "weight", int64(2))
	written.set("a", "weight", int64(3))
	row := func(weight int64) map[string]any {
		m := map[string]any{"draining": int64(0)}
		for _, c := range columns {
			if c != "draining" {
				m[c] = nil
			}
		}
		m["weight"] = weight
		return m
	}
	for found, want := range map[*map[string]map[string]any]string{
		{"a": row(3)}:              "",
		{"a": row(2)}:              "a.weight is 2, but 3 was written",
		{}:                         "a is missing",
		{"a": row(3), "b": row(1)}: "b was never written",
	} {
		if got := written.firstDifference(*found); got != want {
			t.Errorf("%v: %q, want %q", *found, got, want)
		}
	}
}

func TestParseScript(t *testing.T) {
	steps, err := ParseScript("# what happens\nkill sa-node-1, wait 2s\n\n  weight eu-node-2 8 # more\n")
	if err != nil || len(steps) != 3 || steps[2].String() != "weight eu-node-2 8" {
		t.Errorf("%v, %v", steps, err)
	}
	for text, want := range map[string]string{
		"":              "has no steps",
		"# nothing":     "has no steps",
		"kill\nexplode": `line 2, "explode": no such step`,
		"join ap now":   "too many arguments",
		"rush now":      "usage: rush",
		"wait":          "duration is missing",
		"wait soon":     "invalid duration",
		"weight a many": `weight "many"`,
		"weight a 11":   "must be 1 to 10",
	} {
		if _, err := ParseScript(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

// TestDefaultScript checks that the default script has all parts that fit, and that the reason is
// given for each of the others.
func TestDefaultScript(t *testing.T) {
	for _, c := range []struct {
		length         time.Duration
		pops, backends int
		notPlayed      int
		reason         string
	}{
		{20 * time.Second, 3, 9, 0, ""},
		{20 * time.Second, 1, 9, 4, "needs 2 POPs"},
		{20 * time.Second, 3, 1, 2, "2 backends"},
		{5 * time.Second, 3, 9, 6, "a backend dies and comes back: needs 9.5s more"},
		{time.Second, 3, 9, 8, "needs"},
	} {
		steps, notPlayed := defaultScript(c.length, c.pops, c.backends)
		if len(notPlayed) != c.notPlayed || !strings.Contains(strings.Join(notPlayed, "\n"), c.reason) {
			t.Errorf("%s, %d POPs, %d backends: not played %q, want %d", c.length, c.pops, c.backends, notPlayed, c.notPlayed)
		}
		for _, s := range steps {
			if err := s.check(); err != nil {
				t.Errorf("%s: %v", s, err)
			}
		}
	}
}
