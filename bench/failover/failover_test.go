//go:build linux && slow

package main

import (
	"bytes"
	"encoding/json"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestTargetsOutlastAPause(t *testing.T) {
	needs.Declare(t, needs.Variant, needs.Root, needs.Debian("haproxy", "iproute2"))
	cfg, err := parseFlags(strings.Fields("-rows long-pause -targets default,haproxy -seeds 1 -json"))
	if err != nil {
		t.Fatal(err)
	}
	cfg.rest, cfg.window = 0, time.Second
	var out bytes.Buffer
	if err := run(t.Context(), cfg, &out); err != nil {
		t.Fatal(err)
	}
	var results []result
	if err := json.Unmarshal(out.Bytes(), &results); err != nil || len(results) != 2 {
		t.Fatalf("%v in %s", err, &out)
	}
	for _, r := range results {
		if r.Clients != clientsPerSecond || r.FailedGETs+r.FailedOthers > r.Clients/2 || r.WritesTwice > 0 {
			t.Errorf("%+v", r)
		}
	}
}

func TestOverlappingFirstRequestsAreNoMove(t *testing.T) {
	visit := func(at time.Duration, backend string) outcome {
		return outcome{at: at, visitor: net.IPv4(127, 0, 0, 1), took: 10, backend: backend}
	}
	settled := []outcome{visit(0, "a"), visit(5, "b"), visit(20, "b")}
	if moved := countMoved(settled); moved != 0 {
		t.Errorf("%d sessions have moved, want none", moved)
	}
	if moved := countMoved(append(settled, visit(40, "a"), visit(60, "a"))); moved != 1 {
		t.Errorf("%d sessions have moved, want 1", moved)
	}
}
