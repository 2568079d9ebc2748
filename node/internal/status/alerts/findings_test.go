package alerts

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/mesh"
)

func TestWhatAChatAndAHeartbeatWant(t *testing.T) {
	state := meshState{snap: &mesh.Snapshot{}, pops: &poplist.List{}}
	list := []api.Warning{
		{Severity: api.Outage, App: "shop", Text: "down"},
		{Severity: api.Outage, Help: "pop-does-not-answer", Subject: "ams", Text: "dead"},
		{Severity: api.Risk, Help: "certificate", Subject: "a.pem", Text: "used", Expires: time.Now()},
		{Severity: api.Risk, Help: "certificate", Subject: "b.pem", Text: "unused"},
	}
	for want, alert := range map[string]api.Alert{
		"down dead used": {}, "": {Format: heartbeat}, "down": {Format: heartbeat, Apps: []string{"shop"}},
	} {
		var got []string
		for _, f := range state.findings(list, alert) {
			got = append(got, f.Text)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%+v wants %q", alert, got)
		}
	}
}

func TestMonitorThatDoesNotKnowTheCheck(t *testing.T) {
	for body, want := range map[string]bool{"OK": false, "OK (not found)": true, "OK (delivered)": false} {
		resp := &http.Response{StatusCode: http.StatusOK, ContentLength: int64(len(body)), Body: io.NopCloser(strings.NewReader(body))}
		if isUnknownCheck(resp) != want {
			t.Errorf("%q: want %v", body, want)
		}
	}
}
