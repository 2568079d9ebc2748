package outcome_test

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

func TestMissingScripts(t *testing.T) {
	for name, c := range map[string]struct {
		missing        []string
		share          float64
		isAsset, warns bool
	}{
		"a release lacks all":     {[]string{"/assets/b1c.js", "/assets/b1c.css"}, 1, true, true},
		"old tabs after a deploy": {[]string{"/assets/09a.js", "/assets/09b.js"}, 0.2, true, false},
		"one forgotten link":      {[]string{"/assets/print.css"}, 1, true, false},
		"scanners":                {[]string{"/assets/env.js", "/assets/config.js"}, 1, false, false},
	} {
		w := shop()
		w.add(1, func() outcome.Visit {
			v := request(w.IntN(50), "GET", pick(w, "/assets/a7f.js", "/assets/a7f.css"), 200)
			v.IsAsset = true
			return v
		})
		w.until(10*minute, w.warns)
		w.fault = func(v *outcome.Visit) {
			if v.IsAsset && w.Float64() < c.share {
				v.Path, v.IsAsset = pick(w, c.missing...), c.isAsset
				answer(v, 404)
			}
		}
		if w.until(10*minute, w.warns) != c.warns {
			t.Errorf("%s: %+v", name, w.verdict)
		}
	}
}

func TestOnlyALongWaitForAQuickPageIsLostPatience(t *testing.T) {
	var c outcome.Counter
	wait := func(path string, length time.Duration) outcome.Wait {
		return outcome.Wait{Kind: outcome.KindOf("GET", path), Began: time.Unix(1e9, 0), Length: length}
	}
	c.Answered(wait("/orders", 2*time.Second))
	c.Answered(wait("/poll", 25*time.Second))
	for w, want := range map[outcome.Wait]bool{
		wait("/orders", 3*time.Second): true, wait("/orders", time.Second/2): false, wait("/poll", 3*time.Second): false, wait("/new", time.Minute): false,
	} {
		if c.LostPatience(w) != want {
			t.Errorf("%+v: want %v", w, want)
		}
	}
}
