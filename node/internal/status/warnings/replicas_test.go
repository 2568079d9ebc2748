package warnings

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
)

func TestOnlyAPrivateAddressBesideARegionNeedsAPOP(t *testing.T) {
	for _, c := range []struct {
		ip, popOfOther string
		regionOfPeer   geo.Region
		want           bool
	}{
		{"10.244.0.7", "region:us", "eu", true}, {"fd00::7", "region:us", "eu", true},
		{"10.244.0.7", "us", "eu", false}, {"10.244.0.7", "region:us", "us", false},
		{"192.0.2.7", "region:us", "eu", false}, {"10.50.0.1", "region:us", "eu", false}, {"127.0.0.1", "region:us", "eu", false},
	} {
		p, peer := twoPOPs()
		peer.self.Region = c.regionOfPeer
		p.addBackend("a", "web", "wg_ip", c.ip)
		p.addBackend("b", "web")
		p.rows.Pops = [][]any{{"b", c.popOfOther}}
		if got := slices.ContainsFunc(p.list(), func(w api.Warning) bool { return w.Command == "edgeproxy backend set a --pop region:us" }); got != c.want {
			t.Errorf("%+v: warned: %v", c, got)
		}
	}
}

func TestAnAgentThatLacksItsRegionMustRestart(t *testing.T) {
	p, peer := twoPOPs()
	peer.self.Region = "eu"
	p.addBackend("a", "web", "wg_ip", "10.244.0.7")
	p.addBackend("b", "web")
	p.rows.Pops = [][]any{{"b", "region:us"}}
	p.rows.Registrations = [][]any{{"a", "us", int64(1000), int64(1000), int64(30), nil, nil}}
	got := slices.DeleteFunc(p.list(), func(w api.Warning) bool { return !strings.Contains(w.Text, forgottenRegion) })
	if len(got) != 1 || !strings.HasSuffix(got[0].Text, "a; restart their agents with --private") || strings.Contains(got[0].Command, "backend set") {
		t.Errorf("warnings: %+v", got)
	}
}

func TestAPrimaryGetsNoAdviceToSpread(t *testing.T) {
	got := SpreadAdvice([]mesh.Backend{{ID: "db", Healthy: true, Checks: mesh.ChecksPrimary}, {ID: "web", Healthy: true}, {ID: "disabled"}})
	if len(got) != 1 || got[0].Command != "edgeproxy backend set web --spread" {
		t.Errorf("advice: %+v", got)
	}
}

func TestRemediesWorkForReplicas(t *testing.T) {
	snap := &mesh.Snapshot{}
	for _, ip := range []string{"10.0.0.1", "10.0.0.2"} {
		meshtest.AddBackends(&snap.Backends, mesh.Backend{ID: "web@" + ip, Row: "web", App: "shop", Region: "eu", At: "region:eu", Healthy: true,
			Addr: netip.MustParseAddrPort(ip + ":80")})
	}
	for _, c := range []struct{ got, want string }{
		{Names(weightlessIDs(snap)), "web"},
		{setCommand(snap, "web@10.0.0.2"), "edgeproxy backend set web"},
		{drainCommand(snap, "web@10.0.0.2"), "edgeproxy backend add web@10.0.0.2 --app shop --region eu --addr 10.0.0.2:80 --pop region:eu --disabled"},
	} {
		if c.got != c.want {
			t.Errorf("got %q, want %q", c.got, c.want)
		}
	}
}
