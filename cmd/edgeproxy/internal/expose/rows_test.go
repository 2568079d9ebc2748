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
