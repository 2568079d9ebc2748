package health

import (
	"fmt"
	"slices"
	"testing"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// The region's own POP stays a checker, so POPs of earlier versions agree on at least that one.
func TestOnlyPOPOfARegionChecksWithASibling(t *testing.T) {
	a := NewDuty([]mesh.POP{{Node: "west", Region: "us-sjc"}, {Node: "east", Region: "us-iad"}, {Node: "middle", Region: "us"}, {Node: "fra", Region: "eu-fra"}})
	for i := range 20 {
		id := fmt.Sprint("web-", i)
		if got := a.Checkers(id, "us-sjc", geo.Vector{}); len(got) != 2 || got[0] != "west" || got[1] != "east" && got[1] != "middle" {
			t.Errorf("%s in us-sjc: %v", id, got)
		}
		if got := a.Checkers(id, "eu-fra", geo.Vector{}); !slices.Equal(got, []string{"fra"}) {
			t.Errorf("%s in eu-fra: %v", id, got)
		}
	}
}
