package lab

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
)

// stats counts sessions and their results.
type stats struct {
	mu              sync.Mutex
	start           time.Time
	countries       map[string]bool
	firstServedAt   time.Time // when the first session was served
	served          int
	failed          int
	backendDied     int   // sessions whose backend was killed
	wrongRegion     int   // served sessions that another region should have served
	lastFailure     error // of the last session that failed
	lastWrongRegion string
	firstBytes      sample
	clients         map[string]map[string]int // served sessions by country and backend
	backends        map[string]int
	pops            map[string]int
	counters        map[*counter]bool
}

func newStats() *stats {
	return &stats{start: time.Now(), countries: map[string]bool{}, clients: map[string]map[string]int{}, backends: map[string]int{}, pops: map[string]int{}, counters: map[*counter]bool{}}
}

func (s *stats) add(sess *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.counters {
		c.add(sess)
	}
	country := sess.client.place.Country
	s.countries[country] = true
	switch {
	case sess.backendDied:
		s.backendDied++
		return
	case sess.err != nil:
		s.failed++
		s.lastFailure = fmt.Errorf("a client from %s failed at POP %s, at time %s: %w", country, sess.pop.name, s.startTime(sess), sess.err)
		return
	}
	if s.served++; s.served == 1 {
		s.firstServedAt = time.Now()
	}
	s.firstBytes.add(sess.firstByte)
	if s.clients[country] == nil {
		s.clients[country] = map[string]int{}
	}
	s.clients[country][sess.backend]++
	s.backends[sess.backend]++
	s.pops[sess.pop.name]++
	if sess.wrongRegion {
		s.wrongRegion++
		s.lastWrongRegion = fmt.Sprintf("%s by %s to %s at %s", country, sess.pop.name, sess.backend, s.startTime(sess))
	}
}

// servedCountries returns the number of countries whose clients were served, and the number of
// connections that failed.
func (s *stats) servedCountries() (served, failed int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.clients), s.failed
}

// startTime returns when a session started, as time since the start of the lab.
func (s *stats) startTime(sess *session) string {
	return fmt.Sprintf("%.2fs", sess.start.Sub(s.start).Seconds())
}

// counter counts the sessions for which match returns true, from its creation until stop.
type counter struct {
	stats    *stats
	match    func(*session) bool
	served   int
	failed   int
	backends map[string]int
}

func (s *stats) newCounter(match func(*session) bool) *counter {
	c := &counter{stats: s, match: match, backends: map[string]int{}}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.counters[c] = true
	return c
}

func (c *counter) add(sess *session) {
	switch {
	case !c.match(sess) || sess.backendDied:
	case sess.err != nil:
		c.failed++
	default:
		c.served++
		c.backends[sess.backend]++
	}
}

// totals returns the number of sessions that were served and the number that failed.
func (c *counter) totals() (served, failed int) {
	c.stats.mu.Lock()
	defer c.stats.mu.Unlock()
	return c.served, c.failed
}

// stop ends the counter. It returns the number of served sessions by backend.
func (c *counter) stop() map[string]int {
	c.stats.mu.Lock()
	defer c.stats.mu.Unlock()
	delete(c.stats.counters, c)
	return maps.Clone(c.backends)
}

// maxSamples limits the memory of a lab that runs for days.
const maxSamples = 100_000

// sample has the last maxSamples durations.
type sample struct {
	all  []time.Duration
	next int
}

func (s *sample) add(d time.Duration) {
	if len(s.all) < maxSamples {
		s.all = append(s.all, d)
		return
	}
	s.all[s.next] = d
	s.next = (s.next + 1) % maxSamples
}

// Quantiles are in milliseconds.
type Quantiles struct {
	P50     float64 `json:"p50"`
	P99     float64 `json:"p99"`
	Samples int     `json:"samples"`
}

func (s *sample) quantiles() Quantiles {
	if len(s.all) == 0 {
		return Quantiles{}
	}
	sorted := slices.Sorted(slices.Values(s.all))
	ms := func(q float64) float64 { return float64(sorted[int(q*float64(len(sorted)-1))].Microseconds()) / 1000 }
	return Quantiles{P50: ms(0.5), P99: ms(0.99), Samples: len(sorted)}
}
