package replication

import (
	"encoding/base64"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestKeygen: keygen prints a valid cluster key, and a different one each time.
func TestKeygen(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t)
	_, one, _ := p.Run(t, "keygen")
	_, other, _ := p.Run(t, "keygen")
	if b, err := base64.StdEncoding.DecodeString(strings.TrimSpace(one)); err != nil || len(b) != 32 || one == other {
		t.Errorf("keygen printed %d bytes, %v, and again the same: %v", len(b), err, one == other)
	}
	p.SetEnv("EDGEPROXY_CLUSTER_KEY", strings.TrimSpace(one))
	p.Start(t)
}
