package human

import "time"

// This file prints times for people. All are in UTC and say so, because the POPs of a mesh and
// their operators are in several zones.

// ClockLayout is the layout for the time of day at the start of each line of a stream.
const ClockLayout = "15:04:05.000 MST"

// Time returns a time such as "2026-12-20 14:03:12 UTC".
func Time(t time.Time) string { return t.UTC().Format(time.DateTime + " MST") }
