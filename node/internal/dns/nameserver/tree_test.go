package nameserver

import (
	"strings"
	"testing"

	"github.com/miekg/dns"
)

func TestPathHasTheLabelsBackwards(t *testing.T) {
	for _, name := range []string{".", "a", "a.", "a.bc.d.", `a\.b.c`, `a\\.b`, `\..\..`, `a\.`, "*.a", strings.Repeat("abc.", 100)} {
		want := "\x00"
		for _, label := range dns.SplitDomainName(name) {
			want = label + "\x01" + want
		}
		if got := pathOf(name); string(got) != want {
			t.Errorf("%s: %q, want %q", name, got, want)
		}
		if name != "." && pathOf(name).parent() != pathOf(parent(name)) {
			t.Errorf("%s: the parent is %q", name, pathOf(name).parent())
		}
	}
}
