// Package process tests one POP's start, settings, drain, restart and upgrade.
package process

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

func TestMain(m *testing.M) {
	harness.UseInstalledSQLite = true
	harness.Main(m)
}
