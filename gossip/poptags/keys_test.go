package poptags

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestKeysFitAndProveOnlyAcceptedKeys(t *testing.T) {
	var ids []string
	for i := range 128 {
		ids = append(ids, fmt.Sprintf("%016x", i))
		more := append(slices.Clone(ids), "another")
		for _, used := range []int{0, 300, 480} {
			tags := map[string]string{Public: strings.Repeat("x", used)}
			AddKeys(tags, ids)
			if Size(tags) > MaxSize || !AcceptsKey(tags, ids[i], ids) {
				t.Fatalf("%d keys: %v", len(ids), tags)
			}
			if AcceptsKey(tags, "another", ids) || AcceptsKey(tags, "another", more) {
				t.Fatalf("%q proves a key that its POP lacks", tags[Keys])
			}
			if used <= 300 && !strings.HasPrefix(tags[Keys], strings.Join(ids[:min(len(ids), 10)], ",")) {
				t.Fatalf("the first keys are missing in %q", tags[Keys])
			}
		}
	}
}
