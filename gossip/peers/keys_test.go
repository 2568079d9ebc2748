package peers

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/rs/zerolog"
)

// TestForgottenPOPs: a POP is forgotten once after its row in pop_keys was deleted. It is
// not forgotten while a replaced table fills again, or if only the key was removed from the
// row.
func TestForgottenPOPs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewKeys(nil, zerolog.Nop())
		both := [][]any{{"us-1", "key", "{}"}, {"eu-1", "key", "{}"}}
		for _, c := range []struct {
			when string
			rows [][]any
			wait time.Duration
			want string
		}{
			{"both are there", both, time.Hour, "[]"},
			{"the table is empty", nil, forgetAfter - time.Second, "[]"},
			{"both are back", both, time.Hour, "[]"},
			{"a key was emptied", [][]any{{"us-1", nil, "{}"}, both[1]}, time.Hour, "[]"},
			{"it is back", both, time.Hour, "[]"},
			{"one was deleted", both[:1], forgetAfter - time.Second, "[]"},
			{"a moment later", both[:1], time.Second, "[eu-1]"},
			{"and later on", both[:1], time.Hour, "[]"},
		} {
			p.Load(c.rows)
			time.Sleep(c.wait)
			if got := fmt.Sprint(p.TakeForgotten()); got != c.want {
				t.Errorf("%s: forgotten are %s, want %s", c.when, got, c.want)
			}
		}
	})
}

// TestAnotherKey: the error about another key has a command that a shell takes, whatever the peer
// calls itself.
func TestAnotherKey(t *testing.T) {
	p := NewKeys(nil, zerolog.Nop())
	name := "us-1; reboot"
	p.Load([][]any{{name, "key", "{}"}})
	err := p.Verify(gossip.Hello{Node: name, Key: make([]byte, 32)})
	if err == nil || !strings.HasSuffix(err.Error(), "edgeproxy pop forget 'us-1; reboot'") {
		t.Errorf("%v", err)
	}
	if got := p.Rejected(); len(got) != 1 || got[0] != name {
		t.Errorf("rejected are %q", got)
	}
	p.Load(nil)
	if err := p.Verify(gossip.Hello{Node: name}); err != nil || p.Rejected() != nil {
		t.Errorf("after the name is forgotten: %v, %q", err, p.Rejected())
	}
}

func TestAddedAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, began := NewKeys(nil, zerolog.Nop()), time.Now()
		both := [][]any{{"us-1", "key", "{}"}, {"eu-1", "key", "{}"}}
		p.Load(both[:1])
		time.Sleep(time.Second)
		p.Load(both)
		if got := fmt.Sprint(p.AddedAfter(began)); got != "[eu-1]" {
			t.Errorf("added are %s, want [eu-1]", got)
		}
	})
}
