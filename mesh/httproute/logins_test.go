package httproute_test

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

func TestExceptWeakensAGuard(t *testing.T) {
	guard := func(words string) httproute.Guard {
		return new(httproute.NewTable(mustParse(t, "/ user=a:$2a$04$"+strings.Repeat("a", 53)+words)).Match("h", "/")).Guard()
	}
	closed, open := guard(""), guard(" except=DE")
	if !open.Lacks(closed) || closed.Lacks(open) || !strings.HasSuffix(open.String(), "of a, which those from DE do not need") {
		t.Errorf("%s; before: %s", open, closed)
	}
}
