package requestlog_test

import (
	"fmt"
	"testing"

	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
)

func TestSumsByBackendCountFailedAttempts(t *testing.T) {
	p := start(t, newPath(t), threeDays)
	for _, cause := range []string{"connection refused", requestlog.Replayed, requestlog.LacksFile} {
		add(p.Log, requestlog.Request{Status: 200, Backend: "good", GivenUp: []requestlog.Try{{Backend: "bad", Cause: cause}}})
	}
	add(p.Log, requestlog.Request{Status: 499, Cause: "the client left", Backend: "good", GivenUp: []requestlog.Try{{Backend: "bad"}, {Backend: "good"}}})
	got := ""
	for _, s := range search(t, "by=backend", p.Log, p.Log).Sums {
		got += fmt.Sprintln(s.Key, s.Count, s.FailedAttempts)
	}
	if want := "good 8 0\nbad 0 4\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
