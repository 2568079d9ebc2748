//go:build slow

// Package machines tests the packages and the guides, in containers that stand for machines.
package machines

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

func TestMain(m *testing.M) { harness.MainOnHost(m) }
