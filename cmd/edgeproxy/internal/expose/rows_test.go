package expose

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
)

func TestReadyPOPMayLackRows(t *testing.T) {
	connected := []api.PeerStatus{{Connected: true}}
	for name, c := range map[string]struct {
		mesh       api.MeshStatus
		services   int
		isComplete bool
	}{
		"the first POP":       {isComplete: true},
		"an empty mesh":       {mesh: api.MeshStatus{Peers: connected}, isComplete: true},
		"cut off with rows":   {mesh: api.MeshStatus{Waiting: "no seed answers"}, services: 1, isComplete: true},
		"never joined":        {mesh: api.MeshStatus{Waiting: "no seed answers"}},
		"a closed sync port":  {mesh: api.MeshStatus{Peers: []api.PeerStatus{{}}}},
		"rows are on the way": {mesh: api.MeshStatus{Peers: connected, Records: api.RecordStatus{Missing: 1}}},
	} {
		rows := Rows{Status: api.Status{State: "ready", MeshStatus: c.mesh}, Services: make([]api.Service, c.services)}
		if err := rows.CheckComplete(); (err == nil) != c.isComplete {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestSiteThatAnotherPOPMayHaveWritten(t *testing.T) {
	request := Request{Hosts: []string{"a.test", "www.a.test"}, Addr: "127.0.0.1:3000"}
	if _, err := NewPlan(request, Rows{Status: api.Status{MeshStatus: api.MeshStatus{Waiting: "no seed answers"}}}); err == nil {
		t.Error("a POP that is cut off adds a site")
	}
	plan, _ := NewPlan(request, Rows{})
	same, fewer := Rows{Services: []api.Service{plan.Site}}, Rows{Services: []api.Service{{App: plan.Site.App, SNI: request.Hosts[:1]}}}
	if plan.CheckRows(same) != nil || plan.CheckRows(fewer) == nil {
		t.Error("want an error only if a name was lost")
	}
}
