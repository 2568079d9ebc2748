package replication

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/retirement"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
)

const (
	// retireAt is the number of ended POPs whose heads are worth a list.
	retireAt = 200
	// retireAtBytes is the size at which heads are retired although they are of few POPs. Each crash leaves one.
	retireAtBytes = retirement.MaxVectorBytes / 4
	// stalledAfter is the time after which a retirement that is due causes a warning.
	stalledAfter = 5 * time.Minute
)

// dueRetirement is a retirement that has not been made yet.
type dueRetirement struct {
	since  time.Time
	reason error
}

// retireOrigins retires the heads of ended POPs, or notes why that has not happened. Its conditions only save
// work: no row depends on them.
func (r *Replication) retireOrigins(ctx context.Context) {
	list := r.POPs()
	ended := endedOrigins(r.streams.Heads(), list)
	reason := r.db.Store.CanRetire(ctx)
	if reason == nil && r.isWorthRetiring(ended) {
		reason = r.retire(ctx, ended, list)
	}
	if reason == nil {
		r.dueRetirement.Store(nil)
		return
	}
	due := dueRetirement{time.Now(), reason}
	if earlier := r.dueRetirement.Load(); earlier != nil {
		due.since = earlier.since
	}
	r.dueRetirement.Store(&due)
}

// endedOrigins returns the heads of earlier epochs, and of POPs that the mesh does not wait for.
func endedOrigins(heads crdt.VersionVector, list *poplist.List) crdt.VersionVector {
	latest := map[string]uint32{}
	for o := range heads {
		latest[o.Node] = max(latest[o.Node], o.Epoch)
	}
	ended := crdt.VersionVector{}
	for o, head := range heads {
		isGone := o.Node != list.Self.Name && !list.Knows(o.Node) && !retirement.IsMarker(o)
		if isGone || o.Epoch < latest[o.Node] {
			ended[o] = head
		}
	}
	return ended
}

func (r *Replication) isWorthRetiring(ended crdt.VersionVector) bool {
	if sim := r.cfg.Simulation; sim != nil && sim.RetireAt > 0 {
		return len(ended) >= sim.RetireAt
	}
	names := map[string]bool{}
	for o := range ended {
		names[o.Node] = true
	}
	return len(names) >= retireAt || retirement.VectorBytes(ended) >= retireAtBytes
}

// retire retires the ended heads that all live POPs have, if this is the first of them. Otherwise it returns the obstacle.
func (r *Replication) retire(ctx context.Context, ended crdt.VersionVector, list *poplist.List) error {
	confirmed, err := r.confirmedPart(ctx, ended, list)
	if err != nil {
		return err
	}
	if first := firstLivePOP(list); first != list.Self.Name {
		return fmt.Errorf("%s has that task, and its log says why it fails", first)
	}
	n, err := r.db.Store.Retire(ctx, confirmed)
	if r.logRetry(ctx, "heads of ended POPs", err); n == 0 {
		return err
	}
	r.log.Info().Int("origins", n).Msg("moved the heads of ended POPs from the version vector to a list")
	_, err = r.TakeLocalChanges(ctx)
	r.streams.Replaced() // after the lists were queued, so that peers take the marker without a snapshot
	return err
}

// confirmedPart returns the ended heads that all live POPs have, or an error if these are too few.
func (r *Replication) confirmedPart(ctx context.Context, ended crdt.VersionVector, list *poplist.List) (crdt.VersionVector, error) {
	var alive []string
	for _, p := range list.Alive {
		alive = append(alive, p.Name)
	}
	confirmed, ok := r.streams.Confirmed(ctx, alive)
	maps.DeleteFunc(confirmed, func(o crdt.Origin, head uint64) bool { return ended[o] != head })
	if ok && len(r.Waiting()) == 0 && r.isWorthRetiring(confirmed) {
		return confirmed, nil
	}
	for _, p := range r.streams.Peers() {
		isCurrent := p.Connected || r.isFullMesh() // in a large mesh, the heads of other POPs are out of date
		if isCurrent && slices.Contains(alive, p.Node) && !p.Heads.Covers(ended) {
			return nil, fmt.Errorf("%s has not confirmed their changes", p.Node)
		}
	}
	return nil, errors.New("a POP has not confirmed their changes")
}

// firstLivePOP returns the POP that does a task of which the mesh needs only one.
func firstLivePOP(list *poplist.List) string {
	if len(list.Alive) == 0 {
		return list.Self.Name
	}
	return min(list.Self.Name, list.Alive[0].Name)
}

// retiringStalled returns why heads that are due have not been retired for some minutes, or "".
func (r *Replication) retiringStalled() string {
	if due := r.dueRetirement.Load(); due != nil && time.Since(due.since) >= stalledAfter {
		return due.reason.Error()
	}
	return ""
}

// WithRetired is sqlite.Store.WithRetired. If the lists cannot be read, it returns heads, which covers no more than is true.
func (r *Replication) WithRetired(ctx context.Context, heads, wanted crdt.VersionVector) crdt.VersionVector {
	all, err := r.db.Store.WithRetired(ctx, heads, wanted)
	if err != nil {
		return heads
	}
	return all
}

// Covers reports whether a POP with these heads has all writes up to wanted, also those of retired origins.
func (r *Replication) Covers(ctx context.Context, heads, wanted crdt.VersionVector) bool {
	return r.WithRetired(ctx, heads, wanted).Covers(wanted)
}
