//go:build !slow

package clustertests

import (
	"os"
	"testing"
)

// TestFoldersWithTheTagSlow keeps a run from leaving out these folders without a word.
func TestFoldersWithTheTagSlow(t *testing.T) {
	const text = `the tests of bench, and the folders lifecycle, machines, networks, regions, soak and webapps, need "-tags slow"`
	if os.Getenv("EDGEPROXY_TEST") != "" {
		t.Fatal(text)
	}
	t.Skip(text)
}
