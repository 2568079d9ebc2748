//go:build linux && slow

package main

import (
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestOutliers: a fault of 2 s gives the figures of the chosen rows. By default, the peers lose half of their visitors, and no proxy repeats a visit.
func TestOutliers(t *testing.T) {
	needs.Declare(t, needs.Variant, needs.Root, needs.Debian("haproxy", "nginx-light"))
	cfg := config{
		rounds: 1, seeds: 1, parallel: 12, window: 150 * time.Millisecond, measures: []measure{outliersMeasure()}, rows: []string{"busy.500", "paths"},
		targets: []string{edgeproxy, edgeproxyRetry, haproxy, haproxyDefault, nginx, nginxDefault},
	}
	res := measureAlone(t, cfg)
	for _, s := range situations {
		want := 0
		if slices.Contains(cfg.rows, s.Name) {
			want = len(cfg.targets)
		}
		if rows := res.rows(s.figure()); len(rows) != want {
			t.Fatalf("%s: %+v, want %d values", s.Name, rows, want)
		}
	}
	for _, name := range []string{haproxyDefault, nginxDefault} {
		if failed := res.values["outliers.busy.500"][name][0]; failed < 25 {
			t.Errorf("%s fails only %v %% of the visits", name, failed)
		}
	}
	for name, repeats := range map[string]bool{edgeproxy: false, haproxyDefault: false, nginxDefault: false, haproxy: true, nginx: true} {
		if repeated := res.values[repeatedKey][name][0]; (repeated > 0) != repeats {
			t.Errorf("%s repeats %v visits", name, repeated)
		}
	}
	if len(res.errorCounts) > 0 {
		t.Errorf("errors: %+v", res.errorCounts)
	}
}

func TestSeedDecidesTheVisits(t *testing.T) {
	for _, s := range situations {
		plan := func(seed uint64) []siteVisit {
			return faultJob{situation: s, Seed: seed, Window: 3 * time.Second}.plan()
		}
		if first := plan(1); !slices.Equal(first, plan(1)) || slices.Equal(first, plan(2)) {
			t.Errorf("%s: want the same visits for one seed, and others for another", s.Name)
		}
	}
}

func TestTunedPeersAnswerBeforeTheirClientsLeave(t *testing.T) {
	for _, rush := range rushes {
		if wait := rush.job().tunedWait(); wait < rushWorkTime || wait+rushWorkTime >= rush.patience {
			t.Errorf("%s: a wait of %s for a patience of %s", rush.name, wait, rush.patience)
		}
	}
}
