package tables

import (
	"context"
	"errors"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
)

// verifyStepRows is the number of rows that are verified between two polls: 1 to 2 ms of work.
const verifyStepRows = 1000

// verifier finds changes that the loader has missed. It compares the checksum of the rows in the file
// with that of the rows in the snapshot. It works in steps, so that no change has to wait for it.
type verifier struct {
	loader   *Loader
	interval time.Duration // minimum time between two verifications
	next     time.Time     // when the next one is due
	lastCost time.Duration // of the previous one

	isWatched     bool      // sqlite.Store.OutsideWrites counts every write of another program
	outsideWrites uint64    // when the last verification began
	skipUntil     time.Time // before this time, only a write of another program is a reason for one

	scan *sqlite.Scan  // nil between two verifications
	want uint64        // the loader's checksum when the scan began
	cost time.Duration // of the steps so far
}

func (v *verifier) running() bool { return v.scan != nil }

func (v *verifier) due(now time.Time) bool { return !v.running() && !now.Before(v.next) }

// mayFindChange reports whether a verification is worth its time. If no other program has touched the file since the last
// one, only a fault of the disk or of this process can be found. That gets a thousandth of a core.
func (v *verifier) mayFindChange(now time.Time) bool {
	return !v.isWatched || v.loader.store.OutsideWrites() != v.outsideWrites || !now.Before(v.skipUntil)
}

// begin starts a verification. If the snapshot is outdated, it refreshes it, so that both sides see
// the same rows. A write just between the two reads looks like a missed change, which only costs time.
func (v *verifier) begin(ctx context.Context, outdated bool) (err error) {
	v.outsideWrites = v.loader.store.OutsideWrites()
	if v.scan, err = v.loader.store.BeginScan(ctx); err == nil && outdated {
		err = v.loader.Refresh(ctx)
	}
	v.want = v.loader.checksum()
	return err
}

// step verifies the next rows. If it finds at the end that the checksums differ, it builds the
// snapshot again from all rows.
func (v *verifier) step(ctx context.Context) error {
	began := time.Now()
	sum, done, err := v.scan.Step(ctx, verifyStepRows)
	switch {
	case errors.Is(err, sqlite.ErrScanEnded): // the file was opened again, so all rows are read anyway
		done, err = true, nil
	case done && sum == v.want:
		v.loader.countVerified()
	case done:
		err = v.rebuild(ctx)
	}
	v.cost += time.Since(began)
	if done && err == nil {
		v.end()
	}
	return err
}

// rebuild publishes a snapshot of all rows. If the store's connection has outdated pages in its cache,
// the next poll opens the file again.
func (v *verifier) rebuild(ctx context.Context) error {
	v.loader.forgetLast()
	if _, err := v.loader.store.Verify(ctx); err != nil {
		return err
	}
	return v.loader.Refresh(ctx)
}

// end closes the scan, if there is one, and schedules the next verification. Verifications take at most about a
// fiftieth of a core. One slow verification does not count, because the machine may have stalled during it.
func (v *verifier) end() {
	if v.running() {
		v.scan.Close()
	}
	cost := min(v.cost, v.lastCost)
	v.next, v.skipUntil = time.Now().Add(max(v.interval, 50*cost)), time.Now().Add(1000*cost)
	v.scan, v.cost, v.lastCost = nil, 0, v.cost
}
