package replication

import (
	"context"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/questions"
)

const (
	stopNoticeTimeout = 500 * time.Millisecond // the longest time by which the notice delays a shutdown
	handOverTimeout   = 2 * time.Second        // for the last writes of a POP that leaves
)

// AddStopNotice makes a POP remember which others have stopped, for poplist.List.Stopped. It returns the function that
// tells them that this one has. Call that after the last client is gone, and not if a successor serves.
// The POP also leaves the mesh then if isLeaving is set, or if it is ephemeral.
func AddStopNotice(x *questions.Exchange, current func() *Replication) (send func(ctx context.Context, isLeaving bool)) {
	tell := questions.Add(x, "stopped", "noted", func(_ context.Context, peer, nonce string) (bool, error) {
		r := current()
		r.knownPeers.SetStopped(peer, nonce)
		r.Membership.popList.Store(nil)
		r.Membership.Refresh() // saves it
		return true, nil
	})
	notify := func(ctx context.Context, r *Replication) {
		pops, names := r.runningPeers()
		if len(pops) == 0 || r.knownPeers.SetNotified(names, r.Membership.nonce) != nil {
			return // the next process would not know that purges can skip it
		}
		ctx, cancel := context.WithTimeout(ctx, stopNoticeTimeout)
		defer cancel()
		noted, silent := tell(ctx, pops, r.Membership.nonce)
		tooOld := slices.DeleteFunc(names, func(name string) bool { return noted[name] || slices.Contains(silent, name) })
		_ = r.knownPeers.SetNotified(tooOld, "") // a failure costs only cache hits
	}
	return func(ctx context.Context, isLeaving bool) {
		switch r := current(); {
		case r == nil:
		case r.cfg.Settings.Ephemeral:
			_ = r.expireOwnRows(ctx) // without it, only the POPs that see the leave clean up at once
			fallthrough
		case isLeaving:
			r.leave(ctx, func() { notify(ctx, r) })
		default:
			notify(ctx, r)
		}
	}
}

// leave takes this POP out of the mesh after its last client. Unlike the stop notice, a leave also
// reaches POPs that have no stream to this one.
func (r *Replication) leave(ctx context.Context, sendStopNotice func()) {
	r.handOverWrites(ctx)
	sendStopNotice()
	if err := r.Membership.Leave(ctx); err != nil {
		r.log.Warn().Err(err).Msg("stopping without having left the mesh")
	}
	r.handOverWrites(ctx) // the API has answered meanwhile
}

// handOverWrites waits until the connected POPs have the writes of this one.
func (r *Replication) handOverWrites(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, handOverTimeout)
	defer cancel()
	_, _ = r.TakeLocalChanges(ctx) // it logs its errors
	if lacking, _ := r.records.AwaitReceived(ctx, r.cfg.Life.Node, r.streams); lacking != "" {
		r.log.Warn().Str("peer", lacking).Msg("stopping before another POP has confirmed the last changes")
	}
}

// runningPeers returns the live POPs that have neither stopped nor lost their record stream, and their names.
func (r *Replication) runningPeers() (pops []poplist.POP, names []string) {
	list, streams := r.POPs(), r.streams.Peers()
	for _, p := range list.Alive {
		lost := slices.ContainsFunc(streams, func(s gossip.PeerStatus) bool { return s.Node == p.Name && !s.Connected })
		if !lost && !slices.Contains(list.Stopped, p.Name) {
			pops, names = append(pops, p), append(names, p.Name)
		}
	}
	return pops, names
}
