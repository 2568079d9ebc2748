package clusterkeys

import (
	"errors"
	"strconv"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/protocol"
)

func TestLostBehindNAT(t *testing.T) {
	list := &poplist.List{
		Self:  poplist.POP{Name: "home", BehindNAT: true},
		Alive: []poplist.POP{{Name: "attic", BehindNAT: true}, {Name: "eu"}, {Name: "office", BehindNAT: true}, {Name: "us"}},
	}
	paths := map[string]poplist.Path{"office": {Via: "eu"}} // attic is in the same network as home
	for expelled, want := range map[string]string{"eu": "", "us": "", "eu us": "office", "eu us office": ""} {
		if got := strings.Join(lostBehindNAT(list, paths, strings.Fields(expelled)), " "); got != want {
			t.Errorf("without %s, %q is lost, want %q", expelled, got, want)
		}
	}
}

// oldPeers is a mesh whose POP "old" is older than the last release. A call to it would panic.
type oldPeers struct{ Peers }

func (oldPeers) POPs() *poplist.List {
	return &poplist.List{Peers: []poplist.POP{
		{Name: "last", Tags: map[string]string{protocol.Tag: strconv.Itoa(protocol.Oldest)}},
		{Name: "old", Tags: map[string]string{protocol.Tag: strconv.Itoa(protocol.Oldest - 1)}},
	}}
}

func (oldPeers) Paths() map[string]poplist.Path { return nil }

func TestCutOffIsRefusedBesideAPOPThatIsTooOld(t *testing.T) {
	e := expeller{mesh: Mesh{Peers: oldPeers{}}, names: []string{"thief"}, alive: map[string]bool{"last": true, "old": true}}
	if _, err := e.cutOff(t.Context()); !errors.Is(err, api.ErrConflict) || !strings.Contains(err.Error(), "the version on old is too old") {
		t.Errorf("got %v", err)
	}
}

func TestOldPOPThatGetsNoKeyPreventsNoExpulsion(t *testing.T) {
	if err := refuseTooOld(oldPeers{}.POPs(), func(name string) bool { return name == "last" }); err != nil {
		t.Error(err)
	}
}
