package replication

import (
	"fmt"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

func TestRecorderFindsFaults(t *testing.T) {
	refused := fmt.Errorf("refused")
	for _, tc := range []struct {
		name   string
		writes []harness.Write
		rows   map[string]int
		want   string // how the only fault begins, "" for none
	}{
		{"all well", []harness.Write{{Row: "a", POP: "x", Value: 1}, {Row: "a", POP: "x", Value: 2}}, map[string]int{"a": 2}, ""},
		{"lost", []harness.Write{{Row: "a", POP: "x", Value: 1}}, nil, "lost: a"},
		{"an earlier write came back", []harness.Write{{Row: "a", POP: "x", Value: 1}, {Row: "a", POP: "x", Value: 2}}, map[string]int{"a": 1}, "lost a write, back at 1: a"},
		{"resurrected", []harness.Write{{Row: "a", POP: "x", Value: 1}, {Row: "a", POP: "x", Value: harness.Absent}}, map[string]int{"a": 1}, "resurrected 1: a"},
		{"invented row", nil, map[string]int{"a": 1}, "invented: a"},
		{"invented value", []harness.Write{{Row: "a", POP: "x", Value: 1}}, map[string]int{"a": 7}, "invented 7: a"},
		{"either of two POPs", []harness.Write{{Row: "a", POP: "x", Value: 1}, {Row: "a", POP: "y", Value: 2}}, map[string]int{"a": 1}, ""},
		{"neither of two POPs", []harness.Write{{Row: "a", POP: "x", Value: 1}, {Row: "a", POP: "y", Value: 2}}, nil, "lost: a"},
		{"no answer, happened", []harness.Write{{Row: "a", POP: "x", Value: 1, Err: refused}}, map[string]int{"a": 1}, ""},
		{"no answer, did not happen", []harness.Write{{Row: "a", POP: "x", Value: 1, Err: refused}}, nil, ""},
		{"no answer to a delete", []harness.Write{{Row: "a", POP: "x", Value: 1}, {Row: "a", POP: "x", Value: harness.Absent, Err: refused}}, nil, ""},
	} {
		faults := (&harness.Recorder{Writes: tc.writes}).Check(tc.rows)
		if tc.want == "" && len(faults) > 0 || tc.want != "" && (len(faults) != 1 || !strings.HasPrefix(faults[0], tc.want)) {
			t.Errorf("%s: %q, want %q", tc.name, faults, tc.want)
		}
	}
}
