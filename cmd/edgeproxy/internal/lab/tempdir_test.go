package lab

import (
	"os"
	"sync"
	"testing"
)

// Labs that start at the same time do not take each other's directories for abandoned ones.
func TestLabsStartTogether(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	var labs sync.WaitGroup
	for range 4 {
		labs.Go(func() {
			for range 500 {
				dir, err := newTempDir()
				if err != nil {
					t.Error(err)
					return
				}
				if _, err := os.Stat(dir.path); err != nil {
					t.Errorf("the directory of a running lab: %v", err)
				}
				if err := dir.remove(); err != nil {
					t.Error(err)
				}
			}
		})
	}
	labs.Wait()
}
