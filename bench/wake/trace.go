//go:build linux

package main

import (
	"fmt"
	"math/rand/v2"
	"time"
)

const (
	seeds = 3

	dayLength  = 185 * time.Second // the last single job comes before this
	singleWork = 300 * time.Millisecond
	rushJobs   = 12
	rushWork   = 1500 * time.Millisecond
)

// A situation is what a trace shows.
type situation string

const (
	day  situation = "day"  // single jobs at any POP, and one rush
	cold situation = "cold" // a rush while all workers sleep
	warm situation = "warm" // a rush while exactly one is awake
	near situation = "near" // an app without a limit gets one visitor in eu, and then one each second in us
)

// A kind tells in which figures a job counts.
type kind int

const (
	single kind = iota
	inRush
	leadIn     // it only wakes a worker, or keeps it awake
	earlyVisit // in the first 30 s of a new region
	lateVisit
)

type job struct {
	kind   kind
	at     time.Duration // since the start of the trace
	region int
	work   time.Duration
}

// trace is the jobs of one app, in any order.
type trace struct {
	name      string
	situation situation
	jobs      []job
}

// newTraces returns the traces of three seeds. Their rushes begin at different times, so that they do not share the CPU.
func newTraces(firstSeed uint64) (traces []trace) {
	for i := range seeds {
		seed := firstSeed + uint64(i)
		random := rand.New(rand.NewPCG(seed, 0))
		rushAt := func(second int) time.Duration { return time.Duration(second+50*i) * time.Second }
		traces = append(traces,
			trace{fmt.Sprint(day, seed), day, append(singleJobs(random), rush(random, rushAt(40))...)},
			trace{fmt.Sprint(cold, seed), cold, rush(random, rushAt(15))},
			trace{fmt.Sprint(warm, seed), warm, warmRush(random, rushAt(78))})
	}
	return append(traces, trace{string(near), near, newRegion(100 * time.Second)})
}

// singleJobs returns jobs that are 1 to 5 s apart.
func singleJobs(random *rand.Rand) (jobs []job) {
	for at := time.Duration(0); at < dayLength; at += time.Second + time.Duration(random.Int64N(int64(4*time.Second))) {
		jobs = append(jobs, job{single, at, random.IntN(len(regions)), singleWork})
	}
	return jobs
}

func rush(random *rand.Rand, at time.Duration) (jobs []job) {
	for range rushJobs {
		jobs = append(jobs, job{inRush, at, random.IntN(len(regions)), rushWork})
	}
	return jobs
}

// warmRush returns a rush, and jobs before it that leave one worker awake and free.
func warmRush(random *rand.Rand, at time.Duration) []job {
	jobs := rush(random, at)
	for _, ahead := range []time.Duration{14 * time.Second, 6 * time.Second, 2 * time.Second} {
		jobs = append(jobs, job{leadIn, at - ahead, eu, singleWork})
	}
	return jobs
}

// newRegion returns a visit in eu, and a minute of visits in us that begins when the first worker is up.
func newRegion(at time.Duration) []job {
	jobs := []job{{kind: leadIn, at: at, region: eu}}
	for second := range 60 {
		visit := job{kind: earlyVisit, at: at + time.Duration(7+second)*time.Second, region: us}
		if second >= 30 {
			visit.kind = lateVisit
		}
		jobs = append(jobs, visit)
	}
	return jobs
}
