package admin_test

import (
	"os"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/testkit"
)

func TestMain(m *testing.M) {
	testkit.TempDirInMemory()
	os.Exit(m.Run())
}
