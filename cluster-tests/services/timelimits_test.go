package services

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// With these settings, a POP that wrongly waits for its timer outlasts the deadline of every client.
const (
	noHeaderTimeout    = "EDGEPROXY_HEADER_TIMEOUT_MS=600000"
	endlessBackendWait = "EDGEPROXY_BACKEND_WAIT_SECS=600"
)

// expectWithin fails the test if more than harness.TimeLimit of limit has passed since began.
func expectWithin(t *testing.T, limit time.Duration, began time.Time, what string) {
	t.Helper()
	if took := time.Since(began); took > harness.TimeLimit(t, limit) {
		t.Errorf("%s took %s, want at most %s", what, took, limit)
	}
}
