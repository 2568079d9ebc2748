package replication

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
)

func TestPOPBehindNATAsksPOPsThatItReaches(t *testing.T) {
	members := []membership.Member{
		{Name: "self", Status: membership.StatusAlive, Self: true},
		{Name: "eu", Status: membership.StatusAlive},
		{Name: "us", Status: membership.StatusAlive},
		{Name: "office", Status: membership.StatusAlive}, // behind NAT, but its tag has not arrived
		{Name: "attic", Status: membership.StatusAlive, Tags: map[string]string{poptags.NAT: "1"}},
		{Name: "crashed", Status: membership.StatusFailed},
	}
	direct := func(node string) gossip.PeerStatus { return gossip.PeerStatus{Node: node, Connected: true} }
	for name, c := range map[string]struct {
		streams []gossip.PeerStatus
		want    string
	}{
		"some have no stream":         {[]gossip.PeerStatus{direct("eu"), {Node: "office"}}, "eu"},
		"one stream takes a detour":   {[]gossip.PeerStatus{direct("eu"), direct("us"), {Node: "office", Connected: true, Via: "eu"}}, "eu us"},
		"none has a stream":           {nil, "eu us office"},
		"only a POP in the same home": {[]gossip.PeerStatus{direct("attic")}, "eu us office"},
		"only a POP that has failed":  {[]gossip.PeerStatus{direct("crashed")}, "eu us office"},
	} {
		var names []string
		for _, x := range publicMembers(members, c.streams) {
			names = append(names, x.Name)
		}
		if got := strings.Join(names, " "); got != c.want {
			t.Errorf("%s: it asks one of %q, want %q", name, got, c.want)
		}
	}
}
