package main

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
)

func TestWaitForAChangeLastsWhileARespondingPOPLacksIt(t *testing.T) {
	for name, c := range map[string]struct {
		pending     string
		limit, want time.Duration
	}{
		"a late POP":           {"us", 30 * time.Second, 30 * time.Second},
		"a limit of an hour":   {"us", time.Hour, api.MaxConfirmWait},
		"a POP that is silent": {"ap", time.Hour, 0},
	} {
		var waitMillis atomic.Int64
		pop := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var response any = api.Connections{POPs: []api.BackendAtPOP{{POP: "us", State: "up"}}, Silent: []string{"ap"}}
			var request api.Confirm
			if json.NewDecoder(r.Body).Decode(&request) == nil {
				waitMillis.Store(request.Wait)
				response = api.Confirmed{Pending: []api.PendingPOP{{POP: c.pending}}}
			}
			_ = json.NewEncoder(w).Encode(response) // if it fails, so does the wait
		}))
		t.Cleanup(pop.Close)
		client, err := api.Dial(pop.URL, "")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(client.Close)
		wait := backendWait{cli: &cli{stderr: io.Discard}, limit: c.limit, deadline: time.Now().Add(c.limit)}
		err = wait.untilChanged(t.Context(), client, "blue")
		if got := time.Duration(waitMillis.Load()) * time.Millisecond; err != nil || got > c.want || got < c.want/2 {
			t.Errorf("%s: the POP waits for %s, want %s; %v", name, got, c.want, err)
		}
	}
}
