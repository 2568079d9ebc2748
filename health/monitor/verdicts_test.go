package monitor

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/health/checker"
)

func TestKindsOfReleasedAndCurrentVerdicts(t *testing.T) {
	for why, want := range map[string]api.VerdictKind{
		"status 503":                          api.VerdictStatus,
		"status NOT_SERVING":                  api.VerdictStatus,
		"no answer within 2s":                 api.VerdictTimeout,
		"connection refused":                  "",
		"connection closed without an answer": "",

		checker.StatusError{Code: 404}.Error(): api.VerdictStatus,
		checker.ErrMismatch.Error():            api.VerdictMismatch,
		checker.ErrTimeout.Error():             api.VerdictTimeout,
	} {
		if got := kindOf(why); got != want {
			t.Errorf("%q has the kind %q, want %q", why, got, want)
		}
	}
}
