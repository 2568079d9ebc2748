package replication

import (
	"testing"
	"time"
)

func TestManyBackendsOrCertificatesDelayTheRowCheck(t *testing.T) {
	for name, c := range map[string]struct {
		backends, certs, pops int
		want                  time.Duration
	}{
		"few of both":       {1000, 1000, 3, 0},
		"many backends":     {11_000, 0, 3, 30 * time.Second},
		"many certificates": {0, 10_000, 3, 20 * time.Minute},
		"many keys":         {0, 500, 20, 30 * time.Second},
		"many together":     {6000, 1000, 3, 30 * time.Second},
	} {
		if got := rowCheckDelay(c.backends, c.certs, c.pops); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
