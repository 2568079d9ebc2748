//go:build slow

package figures

import (
	"math"
	"testing"
)

func TestMedianAndRatio(t *testing.T) {
	for _, c := range []struct {
		v    []float64
		want float64
	}{{[]float64{3}, 3}, {[]float64{4, 1}, 2.5}, {[]float64{9, 1, 5}, 5}, {[]float64{1, 2, 3, 100}, 2.5}} {
		if got := Median(c.v); got != c.want {
			t.Errorf("median of %v: %v, want %v", c.v, got, c.want)
		}
	}
	// Round by round: the machine was twice as fast in the second.
	if got := Ratio([]float64{2, 4, 9}, []float64{1, 2, 3}); got != 2 {
		t.Errorf("ratio %v, want 2", got)
	}
	for name, v := range map[string]float64{"none": Median(nil), "no rounds": Ratio([]float64{1}, nil), "zero": Ratio([]float64{1}, []float64{0})} {
		if !math.IsNaN(v) {
			t.Errorf("%s: %v, want NaN", name, v)
		}
	}
}
