package harness

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TimeLimit returns the limit for a time that the product promises, in a test that declares needs.Stopwatch.
// The limit is exact in the variants, and 30 s longer beside other tests.
func TimeLimit(t testing.TB, promised time.Duration) time.Duration {
	if needs.IsTimed(t) {
		return promised
	}
	return promised + 30*time.Second
}
