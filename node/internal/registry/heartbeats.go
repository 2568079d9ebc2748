package registry

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/registry/expiry"
)

// heartbeat is a heartbeat that this POP received.
type heartbeat struct {
	at        time.Time // mesh time
	failing   string
	unwritten bool // it is only in memory, where most heartbeats stay
	isNews    bool // its failing differed from that of the row when it came
}

// superseded reports whether another POP received a later heartbeat. One with a time in the
// future does not count.
func (b heartbeat) superseded(reg *mesh.Registration, now time.Time) bool {
	return reg.Heartbeat.After(b.at) && !expiry.InFuture(reg.Heartbeat, now)
}

// Heartbeat processes a heartbeat. It answers from memory unless the heartbeat changes
// routing: then it answers after the change is written and in the snapshot.
func (r *Registry) Heartbeat(ctx context.Context, id string, request api.Heartbeat) (api.Heartbeat, error) {
	b, ok := r.router.Snapshot().Backend(id)
	if !ok || !isRegistered(b) {
		if err := r.replication.Incomplete(); err != nil {
			return api.Heartbeat{}, err
		}
		r.cfg.Counts.Unknown.Add(1)
		return api.Heartbeat{}, fmt.Errorf("%w: no backend is registered as %s: register the backend first", api.ErrNotFound, id)
	}
	r.cfg.Counts.Heartbeats.Add(1)
	now := r.replication.Now()
	if last := b.Registration.StateTime(); !last.Before(now) && !expiry.InFuture(last, now) {
		now = last.Add(time.Millisecond) // the POP that received the previous one has a faster clock
	}
	stored := b.Registration.Row().Failing
	isOwnAgent := request.Addr == "" || request.Addr == b.Addr.String()
	if isOwnAgent {
		r.cfg.Sleepers.Heartbeat(b, request.Failing, now)
	}
	r.mu.Lock()
	answer := api.Heartbeat{Failing: request.Failing, TTL: int64(r.cfg.TTL() / time.Second)}
	if !isOwnAgent {
		r.clashes[id], answer.Addr = clash{request.Addr, time.Now()}, b.Addr.String()
	}
	previous, known := r.heartbeats[id]
	if !known {
		previous.failing = stored
	}
	r.heartbeats[id] = heartbeat{at: now, failing: request.Failing, unwritten: true, isNews: request.Failing != stored}
	problem := r.replicationProblemLocked(b.Registration.TTL)
	r.mu.Unlock()
	if b.Expired && r.loader.Unexpire(id) {
		r.loader.Signal() // the backend is alive, even if that cannot be written
	}
	if problem != "" {
		return api.Heartbeat{}, fmt.Errorf("%w: heartbeat received, but it cannot be replicated (%s); send it to another POP", api.ErrUnavailable, problem)
	}
	// This also repeats a change that could not be written before.
	if b.Expired || request.Failing != previous.failing || request.Failing != stored {
		if err := r.writeHeartbeats(ctx, id); err != nil {
			return api.Heartbeat{}, err
		}
		if _, registered := registrationOf(r.router.Snapshot(), id); !registered {
			return api.Heartbeat{}, fmt.Errorf("%w: no backend is registered as %s any more: register the backend again", api.ErrNotFound, id)
		}
	}
	return answer, nil
}

// ReplicationProblem returns why the heartbeats that this POP receives do not reach the other POPs, for example
// because the disk is full. It returns "" if they do, or if no agent uses this POP.
func (r *Registry) ReplicationProblem() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.heartbeats) == 0 && r.writeError == "" {
		return ""
	}
	return r.replicationProblemLocked(r.cfg.TTL())
}

func (r *Registry) replicationProblemLocked(ttl time.Duration) string {
	problem := cmp.Or(r.writeError, r.replication.SendProblem())
	isSlow := !r.writingSince.IsZero() && time.Since(r.writingSince) > max(ttl/4, time.Second)
	if problem == "" && isSlow {
		return "the database is too slow"
	}
	return problem
}
