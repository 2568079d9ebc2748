//go:build linux && slow

package main

import (
	"bytes"
	"encoding/json"
	"io"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestEachPartHasItsFigures(t *testing.T) {
	needs.Declare(t, needs.Variant, needs.Root, needs.Debian("caddy", "haproxy", "iproute2", "nginx-light", "pebble"))
	var out bytes.Buffer
	cfg, err := parseFlags([]string{"-factors=1", "-json"})
	if err != nil {
		t.Fatal(err)
	}
	if err := run(t.Context(), cfg, &out, io.Discard); err != nil {
		t.Fatal(err)
	}
	var rows []row
	if err := json.Unmarshal(out.Bytes(), &rows); err != nil {
		t.Fatal(err)
	}
	measured := map[string]bool{}
	for _, r := range rows {
		name, _, _ := strings.Cut(r.Name, ":")
		measured[name] = true
		values, mayBeZero := r.Values[edgeproxy], r.Unit == "KB" // a few streams can vanish in the noise
		if isPlausible := len(values) == 1 && (values[0] > 0 || mayBeZero); !isPlausible {
			t.Errorf("%s: %v", r.Name, r.Values)
		}
	}
	if len(measured) != len(parts) {
		t.Errorf("the parts are %v", measured)
	}
}

func TestTableHasGrowthAndRatios(t *testing.T) {
	var results table
	for target, values := range map[string][2]float64{edgeproxy: {2, 30}, nginx: {1, 20}, haproxy: {4, 10}, before: {4, 300}} {
		results.add("sites: status", "ms", 10, target, values[0])
		results.add("sites: status", "ms", 100, target, values[1])
	}
	const want = "sites: status|ms|10 · 100|2.0 · 30|15|2.0 · 3.0|0.50 · 0.10"
	if got := strings.Join(results.lines()[1], "|"); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestBadFlags(t *testing.T) {
	for _, arg := range []string{"site", "-factors=0", "-factors=301", "-factors=", "-only=("} {
		if _, err := parseFlags([]string{arg}); err == nil {
			t.Errorf("%s is accepted", arg)
		}
	}
}
