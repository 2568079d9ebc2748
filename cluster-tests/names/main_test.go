// Package names tests how clients find a POP: DNS and anycast.
package names

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
