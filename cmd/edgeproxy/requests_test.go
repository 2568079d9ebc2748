package main

import (
	"net/url"
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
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

func TestUntilFollowsSince(t *testing.T) {
	now := time.Date(2026, 12, 20, 14, 30, 0, 0, time.UTC)
	for _, c := range []struct{ since, until, want string }{
		{"", "15:00", "2026-12-20T15:00:00Z"},
		{"2026-12-20T14:00:00Z", "15:00", "2026-12-20T15:00:00Z"},
		{"2026-12-18T23:00:00Z", "01:00", "2026-12-19T01:00:00Z"},
		{"20h", "19:00", "2026-12-19T19:00:00Z"},
	} {
		r := requestsRun{parameters: url.Values{}}
		r.setIf(c.since != "", "since", c.since)
		if got, err := timeParameter(c.until, r.latestFor("until", now)); got != c.want {
			t.Errorf("%+v: %q, %v", c, got, err)
		}
	}
}

func TestRequestNamesItsHome(t *testing.T) {
	guest := requestlog.Request{Method: "POST", Path: "/run", Home: "us-1", AtHome: 120}
	if cells := requestCells(guest, time.TimeOnly); cells[len(cells)-1].text != "POST /run (waited 120ms at us-1)" {
		t.Errorf("the list has %v", cells)
	}
	if got := story(guest); !slices.Contains(got, [2]string{"home", "POP us-1, where it waited 120ms for a slot"}) {
		t.Errorf("the story is %q", got)
	}
}
