package route

import (
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

func TestOnlyAFaultIsALoss(t *testing.T) {
	for want, down := range map[string][]string{"web-1": {"web-1"}, "": nil} {
		r := routerWith(t, "eu", []string{"http=1.1"}, "web-1", "web-2")
		r.Bind(webClient, r.PickUnbound(webClient, Only{Backend: "web-1"}, nil, noon, 1), noon)
		r.judge(noon, true, down...)
		r.Bind(webClient, r.PickUnbound(webClient, Only{Backend: "web-2"}, nil, noon, 1), noon)
		r.judge(noon, false, down...)
		if e := r.Explain(webClient, noon, 1); e.Lost != want || strings.Contains(e.Sentence(), "has lost web-1") != (want != "") {
			t.Errorf("lost %q, want %q: %s", e.Lost, want, e.Sentence())
		}
	}
}

func TestOnlyAConnectionToTheBoundBackendRenews(t *testing.T) {
	for backend, want := range map[string]string{"new": "new", "old": ""} {
		a, k := affinity.NewAddresses(time.Minute, 0), affinity.KeyOf("web", client)
		a.Put(k, "new", noon)
		a.Renew(k, backend, noon.Add(50*time.Second))
		if got, _ := a.Get(k, noon.Add(100*time.Second)); got != want {
			t.Errorf("with a connection to %s the client is bound to %q", backend, got)
		}
	}
}

func TestLateRenewalShortensNoBinding(t *testing.T) {
	a, k := affinity.NewAddresses(time.Minute, 0), affinity.KeyOf("web", client)
	a.Put(k, "web-1", noon)
	a.Renew(k, "web-1", noon.Add(-time.Minute))
	if _, ok := a.Get(k, noon); !ok {
		t.Error("the binding has expired")
	}
}

func TestLopsided(t *testing.T) {
	for _, c := range []struct {
		first, second int64
		down          []string
		want          bool
	}{{1, 0, nil, false}, {2, 0, nil, true}, {11, 5, nil, false}, {12, 5, nil, true}, {12, 0, []string{"web-2"}, false}} {
		r := routerWith(t, "eu", nil, "web-1", "web-2", "next-1")
		r.judge(noon, true, c.down...)
		r.Slots.Inherit("web-1", c.first)
		r.Slots.Inherit("web-2", c.second)
		if got := r.Lopsided(noon, 1); got["web-1"] != c.want || got["web-2"] {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
