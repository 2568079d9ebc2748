//go:build linux

package main

import (
	"fmt"
	"io"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
)

const (
	usualDelay = 80 * time.Millisecond // a shorter one may come from the machine
	maxLag     = 5 * time.Millisecond  // a higher mean lag of the clients makes the figures unreliable
)

// result has the figures of one site, summed over the seeds.
type result struct {
	Row          string  `json:"row"`
	Target       string  `json:"target"`
	Clients      int     `json:"clients"`
	FailedGETs   int     `json:"failed_gets"`
	FailedOthers int     `json:"failed_others"`
	Lost         float64 `json:"lost_seconds"` // the delays of served clients
	GETsTwice    int     `json:"gets_twice"`
	WritesTwice  int     `json:"writes_twice"`
	Moved        int     `json:"sessions_moved"` // only with affinity, in a harmless row
	Lag          float64 `json:"lag_seconds"`
}

// add adds the outcomes of one trace.
func (r *result) add(s *site, outcomes []outcome) {
	r.Row, r.Target, r.Clients = s.row.name, s.target.name, r.Clients+len(outcomes)
	for _, o := range outcomes {
		failed, twice := &r.FailedOthers, &r.WritesTwice
		if o.kind == get {
			failed, twice = &r.FailedGETs, &r.GETsTwice
		}
		if delay := o.took - work - 2*s.apart; o.err != nil {
			*failed++
		} else if delay > usualDelay {
			r.Lost += delay.Seconds()
		}
		if s.runs.add(o.id, 0) > 1 {
			*twice++
		}
		r.Lag += o.lag.Seconds()
	}
	if s.row.isHarmless && s.target.hasAffinity {
		r.Moved += countMoved(outcomes)
	}
}

// countMoved returns the number of sessions that have changed their backend. A session is a visitor at one service.
// It begins when all the visitor's first requests have ended, because nothing binds those that overlap.
func countMoved(outcomes []outcome) (moved int) {
	type session struct {
		boundAt, settledAt time.Duration
		backend            string // "" if the first requests have met both
		hasMoved           bool
	}
	sessions := map[string]*session{}
	for _, o := range outcomes {
		key, end := fmt.Sprint(o.visitor, o.kind == tcp), o.at+o.took
		switch s := sessions[key]; {
		case o.err != nil:
		case s == nil:
			sessions[key] = &session{boundAt: end, settledAt: end, backend: o.backend}
		case o.at < s.boundAt:
			if s.settledAt = max(s.settledAt, end); o.backend != s.backend {
				s.backend = ""
			}
		case o.at < s.settledAt:
		case s.backend == "":
			s.backend = o.backend
		case o.backend != s.backend && !s.hasMoved:
			s.hasMoved = true
			moved++
		}
	}
	return moved
}

func writeTable(out io.Writer, results []result) error {
	lines := [][]string{{"row", "target", "failed GETs", "other failed", "lost, s", "GETs twice", "writes twice", "sessions moved"}}
	var lag time.Duration
	for _, r := range results {
		lines = append(lines, []string{r.Row, r.Target, fmt.Sprint(r.FailedGETs), fmt.Sprint(r.FailedOthers), fmt.Sprintf("%.1f", r.Lost),
			fmt.Sprint(r.GETsTwice), fmt.Sprint(r.WritesTwice), fmt.Sprint(r.Moved)})
		lag += time.Duration(r.Lag / float64(r.Clients*len(results)) * float64(time.Second))
	}
	if err := figures.WriteAligned(out, lines); err != nil {
		return err
	}
	note := fmt.Sprintf("\nEach line has %d clients. They were %.1f ms late on average.\n", results[0].Clients, lag.Seconds()*1e3)
	if lag > maxLag {
		note += "The machine was too busy: stop other work, or name fewer -rows.\n"
	}
	_, err := io.WriteString(out, note)
	return err
}
