package gossip

import (
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
)

// pullState holds the next pull from one peer and the one in progress. There is one at a time.
// Guarded by Replicator.mu.
type pullState struct {
	wanted crdt.VersionVector // the peer's heads when it was found to have more than this POP
	nextAt time.Time          // when to pull it; zero if nothing is missing
	dueAt  time.Time          // nextAt before it was postponed
	active *pull              // in progress, or nil
	lastID uint64
	gap    bool // a delta was lost: ranges do not count until a pull has completed
}

// pull is a request of this POP for everything that the peer has and it lacks, until it is
// answered.
type pull struct {
	id          uint64
	localHeads  crdt.VersionVector // this POP's heads when it sent the request
	lastPartAt  time.Time
	isLarge     bool         // more than maxHeldRecords writes are missing
	done        bool         // the peer has sent everything, but not all of it is stored
	failed      bool         // a part could not be stored
	otherRanges []crdt.Range // of other deltas during the pull; they may continue ranges of the pull

	snapshot     bool
	receivedKeys map[crdt.Key]struct{} // of a snapshot; nil if there were more than maxSnapshotKeys

	// Only the applier uses these.
	hasParts       bool // see decideOnPostponing
	postpones      bool
	postponed      []crdt.Record // see postpone
	postponedBytes int
}

// schedule schedules a pull of everything up to these heads of the peer. It returns false if a pull
// at this time or earlier is scheduled.
func (p *pullState) schedule(heads crdt.VersionVector, at time.Time) bool {
	if !p.nextAt.IsZero() && !at.Before(p.nextAt) {
		return false
	}
	if p.nextAt.IsZero() {
		p.dueAt = at
	}
	p.wanted, p.nextAt = heads.Clone(), at
	return true
}

// start begins a pull and returns the request for it.
func (p *pullState) start(localHeads crdt.VersionVector, now time.Time) pullFrame {
	p.lastID++
	p.nextAt = time.Time{}
	p.active = &pull{id: p.lastID, localHeads: localHeads.Clone(), lastPartAt: now}
	var missing uint64
	for _, r := range localHeads.Missing(p.wanted) {
		missing += r.To - r.From
	}
	p.active.isLarge = missing > maxHeldRecords
	return pullFrame{id: p.lastID, heads: p.active.localHeads}
}

// receive records that a part of the answer to pull id has arrived, or the end of it. It returns false
// if that pull is not in progress.
func (p *pullState) receive(id uint64, end bool, now time.Time) bool {
	if p.active == nil || p.active.id != id || p.active.done {
		return false
	}
	p.active.done, p.active.lastPartAt = end, now
	return true
}

// usableRanges returns the ranges of item i that may move heads once its records are stored: none
// after a lost delta or a postponed record, or during a snapshot. It adds the item to the pull in progress, which keeps up
// to limit ranges of other deltas.
func (p *pullState) usableRanges(i inboxItem, limit int, now time.Time) []crdt.Range {
	if i.pull != 0 {
		if p.active == nil || p.active.failed {
			return nil
		}
		p.active.addPart(i, now)
		if i.snapshot || len(p.active.postponed) > 0 { // these ranges count only when the pull is complete
			return nil
		}
		return i.delta.Ranges
	}
	if p.gap {
		return nil
	}
	if p.active != nil && len(p.active.otherRanges) < limit {
		p.active.otherRanges = append(p.active.otherRanges, i.delta.Ranges...)
	}
	return i.delta.Ranges
}

// fail records that a delta was lost, which may be part of the pull in progress.
func (p *pullState) fail() {
	p.gap = true
	if p.active != nil {
		p.active.failed = true
	}
}

// isProgressing reports whether a pull is in progress, has not failed and has had a part of the answer
// in the last pullStalledAfter.
func (p *pullState) isProgressing(now time.Time) bool {
	return p.active != nil && !p.active.failed && now.Sub(p.active.lastPartAt) < pullStalledAfter
}

// addPart updates the pull after a part has been taken from the inbox. For a snapshot it records the
// rows in it.
func (p *pull) addPart(i inboxItem, now time.Time) {
	p.lastPartAt, p.hasParts = now, true
	if !i.snapshot {
		return
	}
	if !p.snapshot {
		p.snapshot, p.receivedKeys = true, map[crdt.Key]struct{}{}
	}
	if len(p.receivedKeys)+len(i.delta.Records) > maxSnapshotKeys {
		p.receivedKeys = nil
	}
	if p.receivedKeys == nil {
		return
	}
	for _, rec := range i.delta.Records {
		p.receivedKeys[rec.Key] = struct{}{}
	}
	for _, f := range i.refused {
		p.receivedKeys[f.Key] = struct{}{}
	}
}

// finalDelta returns the delta that moves this POP's heads and horizon to those of the peer, once all
// parts of the pull are stored.
func (p *pull) finalDelta(f pulledFrame) crdt.Delta {
	d := crdt.Delta{Horizon: f.horizon}
	for o, head := range f.heads {
		r := crdt.Range{Origin: o, To: head}
		if !f.snapshot {
			// The answer starts at the heads in the request. If an older file has replaced the
			// database since then, ranges from 0 would hide what the file lacks.
			r.From = min(p.localHeads[o], head)
		}
		d.Ranges = append(d.Ranges, r)
	}
	d.Ranges = append(d.Ranges, p.otherRanges...)
	sortRanges(d.Ranges)
	return d
}
