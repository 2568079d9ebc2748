package api

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// The database does not change a reason that PlainReason returns. Otherwise each heartbeat would
// write the row again.
func TestPlainReasonIsStable(t *testing.T) {
	for _, text := range []string{"", "disk full", strings.Repeat("x", 119), strings.Repeat("x", 120), strings.Repeat("x", 121), strings.Repeat("é", 100), strings.Repeat("a", 116) + "日本語", " a\n\tb\x00c "} {
		reason := PlainReason(text)
		_, r, err := mesh.ParseRegistration([]any{"a", "us", int64(1), int64(1), int64(60), reason, nil})
		if err != nil || r.Failing != reason || len(reason) > mesh.MaxFailing || PlainReason(reason) != reason {
			t.Errorf("%q became %q, in the row %q (%v)", text, reason, r.Failing, err)
		}
	}
	_, r, err := mesh.ParseRegistration([]any{"a", "us", int64(1), int64(1), int64(60), strings.Repeat("x", 1000), nil})
	if err != nil || len(r.Failing) != mesh.MaxFailing {
		t.Errorf("a long reason in the row has %d bytes, want %d; %v", len(r.Failing), mesh.MaxFailing, err)
	}
}
