package human_test

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/human"
)

func TestListsEndAtTheirLimit(t *testing.T) {
	pops := []string{"eu", "us", "sa"}
	for _, c := range []struct{ got, want string }{
		{human.List(pops[:0], 2), ""},
		{human.List([]int{80, 443, 8080}, 2), "80, 443 and 1 more"},
		{strings.Join(human.CutList(pops, 1, "POPs"), "|"), "eu|and 2 more POPs"},
		{strings.Join(human.CutList(pops, 3, "POPs"), "|"), "eu|us|sa"},
		{human.List(pops, 3), "eu, us, sa"},
	} {
		if c.got != c.want {
			t.Errorf("got %q, want %q", c.got, c.want)
		}
	}
}
