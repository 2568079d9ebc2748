package api

import (
	"reflect"
	"testing"
)

// A value that restores the default becomes NULL. A field that is nil is not in the result.
func TestServicePatch(t *testing.T) {
	empty, zero, minusOne, five := "", int64(0), int64(-1), int64(5)
	for _, c := range []struct {
		set  ServicePatch
		want map[string]any
	}{
		{ServicePatch{}, map[string]any{}},
		{ServicePatch{HealthCheck: &empty, PanicThreshold: &minusOne, SoftLimit: &zero, HardLimit: &zero},
			map[string]any{"health_check": nil, "panic_threshold": nil, "soft_limit": nil, "hard_limit": nil}},
		{ServicePatch{PanicThreshold: &zero, HardLimit: &five}, map[string]any{"panic_threshold": int64(0), "hard_limit": int64(5)}},
	} {
		if got := c.set.Columns(); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%v, want %v", got, c.want)
		}
	}
}
