//go:build slow

// Package networks tests the ways between POPs: links, NAT, distance, WireGuard and Kubernetes.
package networks

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
