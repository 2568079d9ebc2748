package requests

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

// maxApps is the number of apps whose last hour is counted.
const maxApps = 100

// hour counts the requests of each app by the minute in which they end. It is safe for concurrent use.
type hour struct {
	since time.Time

	mu    sync.Mutex
	apps  map[string]*minutes
	swept int64 // the minute in which idle apps were last removed
}

// minutes is the last hour of one app. A minute is a Unix time divided by 60.
type minutes struct {
	latest int64
	sums   [60]Sum   // by minute modulo 60
	number [60]int64 // the minute of each sum
}

// add counts a request for its app, and for the site whose route has led there.
func (h *hour) add(r *Request, end time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	minute := end.Unix() / 60
	for _, app := range [...]string{r.App, r.Site} {
		if m := h.appLocked(app, minute); m != nil {
			m.at(minute).add(r)
		}
	}
}

// appLocked returns the minutes of an app, or nil if it is not counted.
func (h *hour) appLocked(app string, minute int64) *minutes {
	if m := h.apps[app]; m != nil || app == "" {
		return m
	}
	if h.swept != minute {
		h.swept = minute
		maps.DeleteFunc(h.apps, func(_ string, m *minutes) bool { return m.latest <= minute-60 })
	}
	if len(h.apps) < maxApps {
		h.apps[strings.Clone(app)] = new(minutes)
	}
	return h.apps[app]
}

func (m *minutes) at(minute int64) *Sum {
	i := uint64(minute) % 60
	if m.number[i] != minute {
		m.latest, m.number[i], m.sums[i] = minute, minute, Sum{Times: m.sums[i].Times[:0]}
	}
	return &m.sums[i]
}

// of returns the sums of an app's minutes with requests, and the time from which they count.
func (h *hour) of(app string, now time.Time) (groups, time.Time) {
	since, all := now.Truncate(time.Minute).Add(-59*time.Minute), groups{}
	m, counted := h.copyOf(app)
	if !counted {
		return all, now
	}
	for i := range m.sums {
		if start := time.Unix(m.number[i]*60, 0); !start.Before(since) {
			m.sums[i].Key = start.UTC().Format(time.RFC3339)
			all[m.sums[i].Key] = &m.sums[i]
		}
	}
	return all, later(since, h.since)
}

// copyOf returns false if the app is not counted because of maxApps.
func (h *hour) copyOf(app string) (m *minutes, counted bool) {
	m = new(minutes)
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.apps[app] != nil {
		*m = *h.apps[app]
	}
	for i := range m.sums {
		m.sums[i].Times = slices.Clone(m.sums[i].Times)
	}
	return m, h.apps[app] != nil || len(h.apps) < maxApps
}
