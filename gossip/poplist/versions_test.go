package poplist_test

import (
	"strconv"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/protocol"
)

func TestProtocol_ReadsTheTag(t *testing.T) {
	for tag, want := range map[string]int{"10": 10, "11": 11, "5": 9, "4": 4, "": 0, "1x": 0, "99999999999999999999": 0} {
		if got := only(tags{"l": tag}, nil).Protocol(); got != want {
			t.Errorf("the tag %q gives %d, want %d", tag, got, want)
		}
	}
}

func TestBelow_NamesEveryOlderPOPThatMayComeBack(t *testing.T) {
	current, of11, of10 := tags{"l": strconv.Itoa(protocol.Current)}, tags{"l": "5"}, tags{"l": "4"}
	l := poplist.New([]membership.Member{
		member("0.6", "alive", nil), member("1.0", "alive", of10), member("1.0-left", "left", of10),
		member("1.1", "alive", of11), member("1.1-failed", "failed", of11),
		member("new", "alive", current), member("self", "alive", nil),
	}, []string{"absent-1.1", "absent-new", "never-seen"}, nil)
	l.AddAbsent(member("absent-1.1", "failed", of11), nil)
	l.AddAbsent(member("absent-new", "failed", current), nil)
	for number, want := range map[int]string{protocol.Oldest: "0.6 1.0", protocol.Current: "0.6 1.0 1.1 1.1-failed absent-1.1"} {
		if got := strings.Join(l.Below(number), " "); got != want {
			t.Errorf("below %d are %q, want %q", number, got, want)
		}
	}
}
