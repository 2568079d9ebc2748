// Package networks tests the ways between POPs: links, NAT, distance and WireGuard.
package networks

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
