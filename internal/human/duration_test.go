package human_test

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/human"
)

func TestParse(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"90d": 2160 * time.Hour, "0.5d": 12 * time.Hour, "1d12h30m": 36*time.Hour + 30*time.Minute, "0d": 0, "-5m": -5 * time.Minute, "0": 0, "2w": 336 * time.Hour,
	} {
		if got, err := human.ParseDuration(text); got != want || err != nil {
			t.Errorf("%s: %v, %v; want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "d", "7", "1d1", "1d-1h", "1.2.3d", "7days", "106752d", "106751d24h"} {
		if got, err := human.ParseDuration(text); err == nil {
			t.Errorf("%q is accepted as %v", text, got)
		}
	}
}
