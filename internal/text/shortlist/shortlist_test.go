package shortlist_test

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/text/shortlist"
)

func TestListsEndAtTheirLimit(t *testing.T) {
	pops := []string{"eu", "us", "sa"}
	for _, c := range []struct{ got, want string }{
		{shortlist.Join(pops[:0], 2), ""},
		{shortlist.Join([]int{80, 443, 8080}, 2), "80, 443 and 1 more"},
		{strings.Join(shortlist.Cut(pops, 1, "POPs"), "|"), "eu|and 2 more POPs"},
		{strings.Join(shortlist.Cut(pops, 3, "POPs"), "|"), "eu|us|sa"},
		{shortlist.Join(pops, 3), "eu, us, sa"},
	} {
		if c.got != c.want {
			t.Errorf("got %q, want %q", c.got, c.want)
		}
	}
}
