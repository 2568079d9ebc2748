package nameserver

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
)

// describeNames returns the entries of all names that randomrows can lead to.
func describeNames(x *index, public *publicIndex) string {
	names := []string{"regions", "_tcp", "b.backends", "www"}
	for _, id := range meshtest.IDs {
		for _, form := range forms(id) {
			names = append(names, form+".backends")
		}
	}
	for _, app := range meshtest.Apps {
		for _, form := range forms(app) {
			names = append(names, form, "_"+form+"._tcp")
			for _, region := range meshtest.Regions {
				names = append(names, region+"."+form, region+".backends")
			}
		}
	}
	var out strings.Builder
	write := func(name string) {
		if e := x.find(name); e != nil {
			fmt.Fprintln(&out, name, e.kind, e.addrs, e.texts, e.names, e.app, e.region, e.families)
		}
	}
	for _, name := range names {
		write(name + ".internal.")
		if e := public.find(name); e != nil && e.app != nil {
			fmt.Fprintln(&out, name, "is public for", *e.app)
		}
	}
	for _, ip := range meshtest.IPs {
		write(reverseName(netip.MustParseAddr(ip)))
	}
	return out.String()
}

func TestIndexThatFollowsDifferencesEqualsANewOne(t *testing.T) {
	zones := []*zone{{name: "internal."}, {name: "50.10.in-addr.arpa."}}
	roster := &Roster{POPs: []POP{{Node: "eu-1", Region: "eu", Alive: true, Overlay: parseAddrs("10.50.0.1")}}}
	var x *index
	var public *publicIndex
	for step := range meshtest.RandomSteps(t, 400) {
		x, public = newIndex(zones, step.Followed, roster, x, noon), newPublicIndex(step.Followed, roster, public)
		fresh := newIndex(zones, step.Fresh, roster, nil, noon)
		got, want := describeNames(x, public), describeNames(fresh, newPublicIndex(step.Fresh, roster, nil))
		if got != want || x.rows.values.Len() != fresh.rows.values.Len() {
			t.Fatalf("%d entries by differences:\n%s\n%d new ones:\n%s", x.rows.values.Len(), got, fresh.rows.values.Len(), want)
		}
	}
}
