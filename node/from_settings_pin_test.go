package node

import (
	"os"
	"path/filepath"
	"testing"
)

func TestPinsWorkers(t *testing.T) {
	for _, c := range []struct {
		setting, seccomp string // the mode as in proc(5); "": no status file
		want             bool
	}{
		{"auto", "0", true}, {"auto", "2", false}, {"auto", "", false},
		{"on", "2", true}, {"off", "0", false},
	} {
		file := filepath.Join(t.TempDir(), "status")
		if c.seccomp != "" {
			if err := os.WriteFile(file, []byte("NoNewPrivs:\t0\nSeccomp:\t"+c.seccomp+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if got := pinsWorkers(c.setting, file); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}
