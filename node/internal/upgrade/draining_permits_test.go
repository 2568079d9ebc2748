package upgrade

import (
	"encoding/json"
	"net"
	"path/filepath"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/edgeproxy/edgeproxy/proxy/route/permits"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

func TestSuccessorCountsEachPermitUntilItsEndIsReported(t *testing.T) {
	router := route.NewRouter(affinity.NewAddresses(0, 0))
	rows := mesh.Rows{Backends: [][]any{{"db", "db", "eu", "192.0.2.1", int64(80), nil, nil, nil, int64(2), nil}}}
	router.Update(mesh.NewSnapshot(mesh.POP{Node: "eu-1", Region: "eu"}, rows, nil), time.Now())
	p, older := DrainingProcesses{router: router, slots: &router.Slots, grants: true}, newProcess()
	for i, c := range []struct {
		name                 string
		ack                  uint64
		open, unused, wanted int64
		granted, counted     int64
	}{
		{"it still uses its share", 0, 1, 0, 5, 0, 1},
		{"one slot is free", 1, 1, 0, 5, 1, 2},
		{"its list has crossed that answer", 1, 1, 0, 5, 0, 2},
		{"the permit is unused", 2, 1, 1, 5, 0, 2},
		{"a connection has ended", 4, 1, 0, 1, 1, 2},
		{"all have ended", 5, 0, 0, 0, 0, 0},
	} {
		ask := permits.Ask{Seq: uint64(i + 1), Ack: c.ack, Wanted: map[string]int64{"db": c.wanted}, Unused: map[string]int64{"db": c.unused}}
		answer := p.grantLocked(older, map[string]DrainingCount{"db": {Slots: c.open}}, ask, false)
		if counted := router.Slots.Get("db").Connections(); answer.Granted["db"] != c.granted || counted != c.counted {
			t.Errorf("%s: %d permits and %d slots in all, want %d and %d", c.name, answer.Granted["db"], counted, c.granted, c.counted)
		}
	}
}

func TestEachSuccessorReadsThePeerReports(t *testing.T) {
	var h Handover
	defer h.Close()
	if err := h.AddPeerReports(filepath.Join(t.TempDir(), "routing.db")); err != nil {
		t.Fatal(err)
	}
	report := reports.Report{
		POP: "us", Incarnation: 7, Seq: 3, At: time.Now().Add(-time.Second), Whole: true, IsInherited: true,
		Counts: map[string]int64{"db": 10}, Notes: reports.Notes{"claim": {{Text: "3"}, {App: "db", Text: "10"}}},
	}
	if err := h.WritePeerReports([]reports.Report{report}); err != nil {
		t.Fatal(err)
	}
	for range 2 { // the first one may fail
		var s State
		if err := s.ReadPeerReports(h.peerReports); err != nil || len(s.PeerReports) != 1 {
			t.Fatalf("%v, %v", s.PeerReports, err)
		}
		got := s.PeerReports[0]
		isAsOld := got.At.Round(0).Equal(report.At.Round(0))
		got.At = report.At
		if !isAsOld || !reflect.DeepEqual(got, report) {
			t.Errorf("got %+v, want %+v", s.PeerReports[0], report)
		}
	}
}

// A successor can fail until it serves, and the old process has to serve all clients meanwhile.
func TestSuccessorAnswersOnlyWhenItIsAboutToServe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		router, older := route.NewRouter(affinity.NewAddresses(0, 0)), newProcess()
		conn, oldEnd := net.Pipe()
		defer oldEnd.Close()
		answers := make(chan Lost, 1)
		go func() {
			var answer Lost
			_ = json.NewDecoder(oldEnd).Decode(&answer) // an empty one fails the test
			answers <- answer
		}()
		p := DrainingProcesses{router: router, slots: &router.Slots, conns: map[net.Conn]*process{conn: older}}
		p.merge(conn, older, message{First: true, Last: true, Ask: &permits.Ask{Seq: 7}})
		if synctest.Wait(); len(answers) > 0 {
			t.Fatal("the old process has lost its share too early")
		}
		p.GrantPermits(t.Context())
		if answer, _ := (<-answers).permits(); answer.Seq != 7 {
			t.Errorf("got %+v, want the answer to its last Ask", answer)
		}
	})
}
