//go:build linux && slow

package main

import (
	"bytes"
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestMain(m *testing.M) {
	if os.Getenv(dirVariable) != "" { // runInNamespace has started this process
		main()
		return
	}
	m.Run()
}

func TestSmallFleetsHaveTheirFigures(t *testing.T) {
	needs.Declare(t, needs.Variant, needs.Root, needs.Debian("etcd-server"))
	var out bytes.Buffer
	if err := run(t.Context(), strings.Fields("-fleets etcd,served,agents -backends 10 -idle 1s -window 100ms -json fleet"), &out); err != nil {
		t.Fatal(err)
	}
	var values figures.Values
	if err := json.Unmarshal(out.Bytes(), &values); err != nil {
		t.Fatal(err)
	}
	for _, f := range fleetFigures {
		if len(values[f.Key]) == 0 {
			t.Errorf("no fleet has %s", f.Key)
		}
	}
	for _, kind := range []string{"etcd", "served", "agents"} {
		if s, _ := values.Summary("join.cpu", kind); s.Median <= 0 {
			t.Errorf("%s: a join took no CPU time", kind)
		}
	}
}

func TestInvalidArguments(t *testing.T) {
	for args, want := range map[string]string{
		"":                  "want mesh, table, aged or fleet",
		"mesh -json":        "want mesh, table, aged or fleet",
		"-pops 3,1 mesh":    `-pops "1"`,
		"-rounds 0 mesh":    "-rounds 0",
		"-changes x mesh":   `-changes "x"`,
		"-ended 1 aged":     "-ended 1",
		"-rows 100 table":   "-rows 100",
		"-backends 0 fleet": "-backends 0",
		"-fleets x fleet":   `-fleets "x"`,
		"-idle 0s mesh":     "-idle 0s",
		"-window 0s table":  "-window 0s",
	} {
		if _, err := parseFlags(strings.Fields(args)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", args, err, want)
		}
	}
}

// TestOverwrittenChangeCounts: a watcher may get only the later of two changes of a backend.
func TestOverwrittenChangeCounts(t *testing.T) {
	c, seen := &changes{all: make([]change, 2*fewBackends)}, map[int]bool{}
	c.note(-1, seen) // the weight before the first change
	c.note(fewBackends+7, seen)
	if len(seen) != 2 || c.all[7].inForce.IsZero() || !c.all[8].inForce.IsZero() {
		t.Errorf("seen %v, want 7 and %d", seen, fewBackends+7)
	}
}
