package warnings

import (
	"fmt"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/node/internal/replication"
)

func TestMissingReportsNameTheirCause(t *testing.T) {
	for want, condition := range map[string]replication.Condition{
		"7947":                 {RejectedKeys: []string{"eu"}},
		"pop forget za":        {RejectedKeys: []string{"za"}},
		"us is rejected by za": {Rejection: "za: another key"},
	} {
		us, _ := twoPOPs()
		us.facts.Unheard, us.facts.Condition = []string{"za"}, condition
		if got := fmt.Sprint(us.list()); !strings.Contains(got, want) || want != "7947" && strings.Contains(got, "7947") {
			t.Errorf("want only %q as the remedy: %s", want, got)
		}
	}
}
