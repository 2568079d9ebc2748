package main

import (
	"testing"
	"time"
)

func TestTimesAreInTheCallersZone(t *testing.T) {
	now := time.Date(2026, 12, 20, 14, 10, 0, 0, time.FixedZone("BRT", -3*3600))
	for text, want := range map[string]string{
		"14:03":                "2026-12-20T14:03:00-03:00",
		"14:12:30":             "2026-12-20T14:12:30-03:00", // the customer's clock is ahead
		"23:50":                "2026-12-19T23:50:00-03:00",
		"2026-12-18 09:00":     "2026-12-18T09:00:00-03:00",
		"2026-12-18T09:00:00Z": "2026-12-18T09:00:00Z",
		"2d":                   "2d",
		"25:00":                "",
		"-1h":                  "",
	} {
		if got, err := timeParameter(text, now); got != want || (err != nil) != (want == "") {
			t.Errorf("%s: %q, %v; want %q", text, got, err, want)
		}
	}
}
