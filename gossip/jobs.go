package gossip

import (
	"context"
	"errors"
)

// job is a task of a stream that reads the store. One field is set.
type job struct {
	pull    *pullFrame
	digest  *digestFrame
	sums    *sumsFrame
	rows    *rowsFrame
	compare bool
}

// maxJobs is more than a correct peer can cause at a time: a pull, a digest from each side, its sums
// and its rows. It leaves room for this POP's own requests to compare.
const maxJobs = 8

// enqueueJob adds a job for runJobs. It never blocks, so that a peer cannot stop frames from being
// read. It returns an error if there are too many jobs.
func (s *stream) enqueueJob(j job) error {
	select {
	case s.jobs <- j:
		return nil
	default:
		return errors.New("the other POP sent more requests at once than the protocol allows")
	}
}

// runJobs does the jobs one after the other until ctx ends. It logs their errors.
func (s *stream) runJobs(ctx context.Context) {
	for {
		var j job
		select {
		case <-ctx.Done():
			return
		case j = <-s.jobs:
		}
		var err error
		switch {
		case j.pull != nil:
			err = s.answerPull(ctx, *j.pull)
		case j.digest != nil:
			err = s.answerDigest(ctx, *j.digest)
		case j.sums != nil:
			err = s.handleSums(ctx, *j.sums)
		case j.rows != nil:
			err = s.sendRows(ctx, *j.rows)
		case j.compare:
			err = s.startComparison(ctx)
		}
		if err != nil && ctx.Err() == nil && s.m.mayLog(s.peer, "work") {
			s.m.log.Error().Err(err).Str("peer", s.node).Msg("cannot answer a request from another POP")
		}
	}
}

// respond passes a frame to runWriter and waits until it takes it. It returns an error if ctx ends
// first.
func (s *stream) respond(ctx context.Context, frame []byte) error {
	select {
	case s.responses <- frame:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
