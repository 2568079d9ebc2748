package failures

import (
	"encoding/gob"
	"os"
	"path/filepath"
	"testing"

	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

// TestReleasedVisitsAreRestored: a site knows from the file of each release which paths it has served.
func TestReleasedVisitsAreRestored(t *testing.T) {
	files, err := filepath.Glob("../../../../cluster-tests/testdata/released/*/visits.bin")
	if err != nil || len(files) == 0 {
		t.Fatalf("no release has visits.bin: %v", err)
	}
	for _, file := range files {
		f, err := os.Open(file)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		var state savedState
		if err := gob.NewDecoder(f).Decode(&state); err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		var site outcome.Site
		site.Restore(state.Pasts["shop"])
		for path, want := range map[string]bool{"/products/0": true, "/products/1": true, "/products/2": true, "/checkout/basket": false} {
			if got := site.HasServed(&outcome.Visit{Method: "GET", Host: "shop.example.com", Path: path}); got != want {
				t.Errorf("%s: has served %s: %t, want %t", file, path, got, want)
			}
		}
	}
}
