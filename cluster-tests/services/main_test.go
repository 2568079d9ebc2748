// Package services tests TCP and TLS services, and which clients they admit.
package services

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
