package deploy

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
)

// sums returns the sums of texts such as "/orders 5/8": 5 of 8 requests have failed.
func sums(texts ...string) (r api.Requests) {
	r.All = &requestlog.Sum{}
	for _, text := range texts {
		var s requestlog.Sum
		fmt.Sscanf(text, "%s %d/%d", &s.Key, &s.Errors, &s.Count)
		r.Sums = append(r.Sums, s)
		r.All.Errors, r.All.Count = r.All.Errors+s.Errors, r.All.Count+s.Count
	}
	return r
}

func TestRegression(t *testing.T) {
	shop, switched := sums("/ 0/5000", "/orders 0/100"), time.Now()
	restarted := sums("/ 0/17", "/old 9/9")
	restarted.POPs = []requestlog.Coverage{{POP: "eu", Since: switched.Add(time.Second)}}
	for name, c := range map[string]struct {
		before, after api.Requests
		want          string
	}{
		"no sums":                   {api.Requests{}, api.Requests{}, ""},
		"four failures":             {shop, sums("/ 0/200", "/orders 4/4"), ""},
		"five failures of one path": {shop, sums("/ 0/200", "/orders 5/5"), "5 of 5 requests for /orders failed after the switch, and 0 of 100 before it"},
		"a rise below five points":  {shop, sums("/ 49/1000"), ""},
		"a rise of five points":     {shop, sums("/ 50/1000"), "50 of 1000 requests for / failed after the switch, and 0 of 5000 before it"},
		"a rise by chance":          {sums("/ 20/100"), sums("/ 9/20"), ""},
		"a page that always failed": {sums("/ 0/5000", "/old 100/100"), sums("/ 0/10", "/old 5/5"), ""},
		"an app that always failed": {sums("/ 100/100"), sums("/ 50/50"), ""},
		"new paths are half of all": {shop, sums("/ 0/20", "/a.php 10/10", "/b.php 10/10"), ""},
		"new paths are most of all": {shop, sums("/ 0/19", "/a.php 10/10", "/b.php 10/10"), "20 of 39 requests failed after the switch, and 0 of 5100 before it"},
		"a forgotten path fails":    {restarted, sums("/ 0/86", "/orders 5/5"), "5 of 5 requests for /orders failed after the switch, and 0 of 0 before it"},
		"a forgotten path is flaky": {restarted, sums("/orders 5/86", "/old 5/5"), ""},
		"no requests before":        {sums(), sums("/ 5/6"), "5 of 6 requests failed after the switch, and 0 of 0 before it"},
	} {
		if got := regression(c.before, c.after, switched); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// site is the traffic of an app. Its requests arrive at random, and are spread evenly over its paths.
type site struct {
	rate    float64 // requests per second
	paths   int
	flaky   float64 // share of requests that fail, at each path
	dead    int     // number of paths at which all fail
	scanner float64 // requests per second that begin with the switch, and fail at new paths
}

// arrivals draws from a Poisson distribution.
func arrivals(random *rand.Rand, mean float64) (n int64) {
	if mean > 30 {
		return max(0, int64(math.Round(mean+math.Sqrt(mean)*random.NormFloat64())))
	}
	for at := random.ExpFloat64(); at < mean; at += random.ExpFloat64() {
		n++
	}
	return n
}

func (s site) failingShare(path int) float64 {
	if path < s.dead {
		return 1
	}
	return s.flaky
}

// release watches a switch from one version to another for 30 s. If it is taken back, release returns the sums of all paths.
// To save time, a look leaves out the paths without a new failure.
func release(random *rand.Rand, old, next site) []requestlog.Sum {
	before, after := make([]requestlog.Sum, old.paths), make([]requestlog.Sum, old.paths)
	var allBefore, allAfter requestlog.Sum
	for path := range old.paths {
		mean, share := old.rate/float64(old.paths)*baselineTime.Seconds(), old.failingShare(path)
		failed := arrivals(random, mean*share)
		before[path] = requestlog.Sum{Key: strconv.Itoa(path), Errors: failed, Count: failed + arrivals(random, mean*(1-share))}
		after[path].Key = before[path].Key
		allBefore.Count, allBefore.Errors = allBefore.Count+before[path].Count, allBefore.Errors+failed
	}
	scanned := requestlog.Sum{Key: "/shell.php"}
	for range 30 * time.Second / pollInterval {
		var failing []int
		for range arrivals(random, next.rate*pollInterval.Seconds()) {
			path := random.IntN(next.paths)
			after[path].Count++
			allAfter.Count++
			if random.Float64() < next.failingShare(path) {
				after[path].Errors++
				allAfter.Errors++
				failing = append(failing, path)
			}
		}
		scans := arrivals(random, next.scanner*pollInterval.Seconds())
		scanned.Count, scanned.Errors = scanned.Count+scans, scanned.Errors+scans
		allAfter.Count, allAfter.Errors = allAfter.Count+scans, allAfter.Errors+scans

		earlier, later := api.Requests{All: &allBefore}, api.Requests{All: &allAfter, Sums: []requestlog.Sum{scanned}}
		slices.Sort(failing)
		for _, path := range slices.Compact(failing) {
			later.Sums = append(later.Sums, after[path])
			if before[path].Count > 0 {
				earlier.Sums = append(earlier.Sums, before[path])
			}
		}
		if regression(earlier, later, time.Time{}) != "" {
			return after
		}
	}
	return nil
}

func TestReleasesWithOnlyTheOldFaultsStay(t *testing.T) {
	sites := []site{{rate: 1, paths: 5, dead: 3}, {rate: 20, paths: 20, flaky: 0.01, dead: 2}, {rate: 20, paths: 20, scanner: 5},
		{rate: 300, paths: 300, flaky: 0.05}}
	for _, flaky := range []float64{0.01, 0.1, 0.5} {
		for _, s := range []site{{rate: 0.3, paths: 1}, {rate: 2, paths: 5}, {rate: 5, paths: 300}, {rate: 50, paths: 5}, {rate: 60, paths: 200}} {
			s.flaky = flaky
			sites = append(sites, s)
		}
	}
	releases, worst := 100, 0
	if needs.Long() {
		releases = 2000
	}
	for _, s := range sites {
		random, takenBack := rand.New(rand.NewPCG(1, 1)), 0
		for range releases {
			if release(random, s, s) != nil {
				takenBack++
			}
		}
		if 100*takenBack > releases {
			t.Errorf("%+v: %d of %d releases are taken back, want at most 1 %%", s, takenBack, releases)
		}
		worst = max(worst, takenBack)
	}
	t.Logf("at worst %d of %d releases are taken back", worst, releases)
}

func TestBrokenPathIsNoticedAtItsFifthFailure(t *testing.T) {
	for _, flaky := range []float64{0, 0.01, 0.1} {
		random := rand.New(rand.NewPCG(1, 1))
		var failures []int64
		for range 100 {
			after := release(random, site{rate: 20, paths: 20, flaky: flaky}, site{rate: 20, paths: 20, flaky: flaky, dead: 1})
			if after == nil {
				t.Fatalf("with %g of all requests failing, a broken path stays", flaky)
			}
			failures = append(failures, after[0].Errors)
		}
		slices.Sort(failures)
		median, most := failures[50], failures[99]
		t.Logf("with %g of all requests failing: noticed after %d failures, and at worst after %d", flaky, median, most)
		if median > 6 || most > 10 {
			t.Error("want 6, and at worst 10")
		}
	}
}
