package replication

import (
	"context"

	"github.com/edgeproxy/edgeproxy/crdt"
)

// confirmations knows which writes the other POPs have.
type confirmations interface {
	// Confirmed returns the writes that all these POPs have. It returns false if one of them
	// has not confirmed any.
	Confirmed(ctx context.Context, pops []string) (crdt.VersionVector, bool)
	// Known returns the writes that any POP has.
	Known() crdt.VersionVector
}

// PurgeDeletes purges the deletes that every one of the peers has confirmed.
func (r *records) PurgeDeletes(ctx context.Context, from confirmations, peers []string) error {
	confirmed, ok := from.Confirmed(ctx, peers)
	if !ok {
		return nil
	}
	local, err := r.store.Heads(ctx)
	if err != nil {
		return err
	}
	purgeable := r.agreement.purgeable(confirmed, from.Known(), local)
	if purgeable == nil {
		return nil
	}
	n, err := r.store.Collect(ctx, purgeable)
	if n > 0 {
		r.log.Debug().Int("rows", n).Msg("purged deleted rows: every POP has seen the deletes")
	}
	return err
}

// agreement is the state of an earlier check, which the next ones need to purge deletes:
// the writes that every POP had confirmed then, and those that any POP was known to have.
type agreement struct {
	confirmed, known crdt.VersionVector
	checks           int // checks since then
}

// maxPurgeWait is the maximum number of checks to wait for writes that a POP claims to
// have.
const maxPurgeWait = 10

// purgeable returns the deletes that can be purged now: every POP confirmed them at an
// earlier check and at this one, and this POP has all writes that any POP had at the
// earlier check. So no older state of such a row can arrive later and bring it back. After
// maxPurgeWait checks it stops waiting for these writes.
func (a *agreement) purgeable(confirmed, known, local crdt.VersionVector) (purgeable crdt.VersionVector) {
	a.checks++
	if a.confirmed != nil && !local.Covers(a.known) && a.checks < maxPurgeWait {
		return nil
	}
	if purgeable = a.confirmed; purgeable != nil {
		purgeable.Lower(confirmed)
	}
	*a = agreement{confirmed: confirmed.Clone(), known: known}
	return purgeable
}
