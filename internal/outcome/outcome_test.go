package outcome_test

import (
	"net/netip"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/outcome"
)

// BenchmarkAdd measures what counting adds to a connection, with a new client each time.
func BenchmarkAdd(b *testing.B) {
	var c outcome.Counter
	b.ReportAllocs()
	for client := netip.MustParseAddr("10.0.0.0"); b.Loop(); client = client.Next() {
		c.Add(outcome.Served, client)
	}
}
