package links

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
)

// Carrier returns the POP that a new client gets for a Backend.Through. For a region without a live POP it returns through.
func (t *Links) Carrier(through string) string {
	if mesh.ReachIsRegion(through) {
		if pops := t.carriers.of(through, t.mesh.POPs()); len(pops) > 0 {
			return pops[0]
		}
	}
	return through
}

// CarriersOf implements regional.Carriers.
func (t *Links) CarriersOf(region geo.Region) []string {
	return t.carriers.of(mesh.ReachOfRegion(region), t.mesh.POPs())
}

// LinkID is mux.Mux.LinkID for a POP or a region. It follows the carrier, so pooled connections leave a POP that stops.
func (t *Links) LinkID(through string) uint32 { return t.Mux.LinkID(t.Carrier(through)) }

// Dial is mux.Mux.Dial for a POP or a region.
func (t *Links) Dial(ctx context.Context, through, backend string) (net.Conn, error) {
	return t.DialEarly(ctx, through, backend, dialer.Early{})
}

// DialEarly is mux.Mux.DialEarly for a POP or a region. It tries two POPs of a region, so that the failure of
// one does not count against the backend.
func (t *Links) DialEarly(ctx context.Context, through, backend string, early dialer.Early) (net.Conn, error) {
	return t.dialThrough(ctx, through, early.More == nil, func(ctx context.Context, pop string) (net.Conn, error) {
		return t.Mux.DialEarly(ctx, pop, backend, early)
	})
}

// Ping is mux.Mux.Ping for a POP or a region. It replaces a silent carrier as a dial does, because the
// clients that would dial are held meanwhile.
func (t *Links) Ping(ctx context.Context, through string) error {
	_, err := t.dialThrough(ctx, through, true, func(ctx context.Context, pop string) (net.Conn, error) {
		return nil, t.Mux.Ping(ctx, pop)
	})
	return err
}

// dialThrough calls dial for a POP, or for up to two POPs of a region. mayRepeat says that its data may arrive twice.
func (t *Links) dialThrough(ctx context.Context, through string, mayRepeat bool, dial dialFunc) (net.Conn, error) {
	if !mesh.ReachIsRegion(through) {
		return dial(ctx, through)
	}
	pops := t.awaitCarriers(ctx, through)
	switch len(pops) {
	case 0:
		return nil, fmt.Errorf("no POP of %s answers", through)
	case 1:
		return dial(ctx, pops[0])
	}
	// Half of the time may be too short for a new link. And data that must not be repeated can go elsewhere only
	// after the first POP's refusal, which can take the whole time.
	splitsTime := t.LinkID(pops[1]) != 0 && mayRepeat
	conn, failedPOP, err := dialEither(ctx, pops[0], pops[1], splitsTime, dial)
	t.carriers.demote(through, failedPOP)
	return conn, err
}

// awaitCarriers returns the live POPs of a region, the best first. A new process waits for the membership to find one.
func (t *Links) awaitCarriers(ctx context.Context, region string) []string {
	for {
		pops := t.carriers.of(region, t.mesh.POPs())
		if len(pops) > 0 || !time.Now().Before(t.answersDue) || !loops.Sleep(ctx, 10*time.Millisecond) {
			return pops
		}
	}
}

type dialFunc func(ctx context.Context, pop string) (net.Conn, error)

// dialEither dials through the first POP, and then through the second. With splitsTime, the first gets half of the time.
// failedPOP is the one that later clients should try last, or "".
func dialEither(ctx context.Context, first, second string, splitsTime bool, dial dialFunc) (_ net.Conn, failedPOP string, _ error) {
	firstCtx := ctx
	if deadline, ok := ctx.Deadline(); ok && splitsTime {
		var cancel context.CancelFunc
		firstCtx, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	conn, err := dial(firstCtx, first)
	if !isFailure(err) || ctx.Err() == context.Canceled {
		return conn, "", err
	}
	if maybeDelivered := errors.As(err, new(interface{ MaybeDelivered() })); maybeDelivered || ctx.Err() != nil {
		return nil, first, err
	}
	if conn, err = dial(ctx, second); isFailure(err) {
		return nil, second, err // probably the backend's fault, so the first stays; the next dial tries a third POP
	}
	return conn, first, err
}

func isFailure(err error) bool { return err != nil && !errors.Is(err, dialer.ErrFull) }

// replicaOf returns a usable replica for the id of a spread row, and otherwise id. Another POP asks for the row while
// it has no verdicts, because the row is new or a POP has just started. It counts such a client under the row's id, so
// the replica could exceed a strict limit.
func (t *Links) replicaOf(id string) string {
	snap := t.router.Snapshot()
	if _, exists := snap.Backend(id); exists || t.cfg.StrictLimits {
		return id
	}
	all := mesh.BackendsNamed(snap, id)
	for _, i := range rand.Perm(len(all)) {
		if _, _, why := t.router.Load(all[i], time.Now()); why == "" {
			return all[i].ID
		}
	}
	return id
}
