// Package storage tests routing.db: changes by SQL, copies, damage and failing disks.
package storage

import (
	"fmt"
	"os"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

func TestMain(m *testing.M) {
	harness.UseInstalledSQLite = true
	harness.MainWithoutBarrier(m)
}

// waitForWeight waits until the POP routes by this weight of a backend.
func waitForWeight(t testing.TB, p *harness.POP, id string, want int) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if got := p.Backends(t)[id].Weight; got != int64(want) {
			return fmt.Errorf("%s has the weight %d, want %d", id, got, want)
		}
		return nil
	})
}

func readFile(t testing.TB, path string) []byte {
	t.Helper()
	body, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return body
}
