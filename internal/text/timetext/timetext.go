// Package timetext prints times for people. All are in UTC and say so, because the POPs of a mesh and
// their operators are in several zones.
package timetext

import "time"

// ClockLayout is the layout for the time of day at the start of each line of a stream.
const ClockLayout = "15:04:05.000 MST"

// Format returns a time such as "2026-12-20 14:03:12 UTC".
func Format(t time.Time) string { return t.UTC().Format(time.DateTime + " MST") }
