// Package operator tests what an operator uses: the API, tokens, status, changes and the web page.
package operator

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
