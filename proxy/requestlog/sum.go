package requestlog

import (
	"math"
	"slices"
)

// Sum describes a group of requests. Its percentiles are within 5 % of the exact ones.
type Sum struct {
	Key     string    `json:"key"` // what the requests have in common; for a minute, an hour or a day its start in RFC 3339
	Count   int64     `json:"count"`
	Errors  int64     `json:"errors"`  // failed requests
	Classes [5]int64  `json:"classes"` // requests with the status 1xx to 5xx
	Median  Millis    `json:"median_ms"`
	P95     Millis    `json:"p95_ms"`
	Times   histogram `json:"times,omitempty"` // only between POPs: percentiles cannot be added up

	// FailedAttempts counts, in sums by backend, the attempts that it has not answered, also if another backend then has.
	FailedAttempts int64 `json:"failed_attempts,omitempty"`

	BytesIn   int64 `json:"bytes_in,omitempty"`
	BytesOut  int64 `json:"bytes_out,omitempty"`
	CacheHits int64 `json:"cache_hits,omitempty"`

	// A sum by country has only Count and these.
	NearestPOP string `json:"nearest_pop,omitempty"`
	Distance   int    `json:"distance_km,omitempty"`
}

// Causes of a Try in which the backend has not failed.
const (
	Replayed  = "it asked for a replay at another backend"
	LacksFile = "it has not served the file"

	RepeatCancelled = "the repeat was cancelled"
	RepeatNoBetter  = "the repeat got no better response"
)

// hasFailedAt reports whether the try with this index is a failure of its backend.
func (r *Request) hasFailedAt(i int) bool {
	try := r.GivenUp[i]
	byClient := r.Status/100 == 4 && r.Cause != "" && !r.Failed && try.Backend == r.Backend && i == len(r.GivenUp)-1
	return !byClient && !slices.Contains([]string{Replayed, LacksFile, RepeatCancelled, RepeatNoBetter}, try.Cause)
}

func (s *Sum) add(r *Request) {
	s.Count++
	if r.Failed {
		s.Errors++
	}
	if r.Cache == "hit" {
		s.CacheHits++
	}
	s.BytesIn, s.BytesOut = s.BytesIn+r.BytesIn, s.BytesOut+r.BytesOut
	s.Classes[min(max(r.Status/100, 1), 5)-1]++
	s.Times.add(int64(math.Round(math.Log2(max(float64(r.Took)*1000, 1))*bucketsPerDoubling)), 1)
}

func (s *Sum) merge(other *Sum) {
	added := other.numbers()
	for i, n := range s.numbers() {
		*n += *added[i]
	}
	s.FailedAttempts += other.FailedAttempts
	s.Times.merge(other.Times)
}

// setPercentiles computes Median and P95.
func (s *Sum) setPercentiles() {
	s.Median, s.P95 = s.Times.value((s.Count+1)/2), s.Times.value((s.Count*95+99)/100)
}

const bucketsPerDoubling = 8

// histogram has the number and the count of each bucket that is not empty, in order. For times, bucket n has
// those near 2^(n/bucketsPerDoubling) microseconds.
type histogram [][2]int64

func (h *histogram) add(bucket, count int64) {
	i, found := slices.BinarySearchFunc(*h, bucket, func(b [2]int64, n int64) int { return int(b[0]) - int(n) })
	if !found {
		*h = slices.Insert(*h, i, [2]int64{bucket, 0})
	}
	(*h)[i][1] += count
}

func (h *histogram) merge(other histogram) {
	for _, bucket := range other {
		h.add(bucket[0], bucket[1])
	}
}

// value returns the duration with this rank, of which 1 is the shortest.
func (h histogram) value(rank int64) Millis {
	for _, bucket := range h {
		if rank -= bucket[1]; rank <= 0 {
			return Millis(math.Round(math.Exp2(float64(bucket[0])/bucketsPerDoubling))) / 1000
		}
	}
	return 0
}

// groups are sums by their keys.
type groups map[string]*Sum

func (g groups) merge(s *Sum) {
	if g[s.Key] == nil {
		g[s.Key] = &Sum{Key: s.Key}
	}
	g[s.Key].merge(s)
}
