package clusterkeys

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/node/internal/members/poplist"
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
