package connections

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/questions"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// checkTimeout limits a check, so that its result arrives within questions.Timeout.
const checkTimeout = questions.Timeout - 300*time.Millisecond

// Health checks backends.
type Health interface {
	// CheckNow makes one check from this POP. It returns nil if the backend passes.
	CheckNow(ctx context.Context, b *mesh.Backend) error
	// CheckOrConnect is like CheckNow, but a backend without a check must accept a connection.
	CheckOrConnect(ctx context.Context, b *mesh.Backend) error
}

// backendAtPOPs answers a query by POP.
func (c *Connections) backendAtPOPs(ctx context.Context, q api.ConnectionQuery) (list api.Connections) {
	list.POPs = []api.BackendAtPOP{c.backendHere(ctx, q)}
	if !q.AllPOPs {
		return list
	}
	answers, silent := c.askWithRoster(ctx, q)
	for peer, a := range answers {
		at := api.BackendAtPOP{State: api.StateSilent} // an answer without a state confirms nothing
		if len(a.Connections.POPs) > 0 {
			at = a.Connections.POPs[0]
		}
		at.POP = peer
		list.POPs = append(list.POPs, at)
	}
	pops := c.peers.POPs()
	for _, name := range pops.Names() {
		if _, hasAnswered := answers[name]; !hasAnswered && mustAnswer(pops, name, silent) {
			list.POPs = append(list.POPs, api.BackendAtPOP{POP: name, State: api.StateSilent})
		}
	}
	slices.SortFunc(list.POPs, func(a, b api.BackendAtPOP) int { return strings.Compare(a.POP, b.POP) })
	list.Silent = slices.Compact(slices.Sorted(slices.Values(slices.Concat(silent, pops.Missing)))) // this process has never heard the missing ones
	return list
}

// askWithRoster asks the peers. If this POP does not learn of the silent POPs in time, all peers count as silent.
func (c *Connections) askWithRoster(ctx context.Context, q api.ConnectionQuery) (answers map[string]answer, silent []string) {
	limited, cancel := context.WithTimeout(ctx, questions.Timeout)
	defer cancel()
	if pops := poplist.AwaitRoster(limited, c.peers); pops.LacksRoster {
		return nil, pops.Names()
	}
	return c.ask(ctx, question{Query: q})
}

// mustAnswer reports whether a POP without an answer is listed. An ephemeral POP lists failed ones too, because they
// may have the only disk.
func mustAnswer(pops *poplist.List, name string, silent []string) bool {
	if pops.Self.Ephemeral {
		return pops.LacksRoster || !slices.Contains(pops.Dispensable, name)
	}
	return pops.IsAlive(name) && slices.Contains(silent, name)
}

// backendHere returns the state of the query's backend at this POP. For a row with replicas, that is the best of theirs.
func (c *Connections) backendHere(ctx context.Context, q api.ConnectionQuery) api.BackendAtPOP {
	snap := c.router.Snapshot()
	all := mesh.BackendsNamedOrLeftOut(snap, q.Backend)
	if len(all) == 0 {
		return api.BackendAtPOP{POP: c.self, State: "missing"}
	}
	// An old process learns of no drain, so each request in its queue may still go to the backend.
	queuedInOlder := c.router.Waitlist().Older()[all[0].App]
	at := api.BackendAtPOP{POP: c.self, Connections: queuedInOlder + c.countOwn(snap, q.Backend)}
	if q.Check {
		check := c.health.CheckNow
		if q.AsReleased {
			check = c.health.CheckOrConnect
		}
		if err := checkAny(ctx, mesh.BackendsNamed(snap, q.Backend), check); err != nil {
			at.CheckError = err.Error()
		}
	}
	for i, b := range all {
		state := c.stateOf(snap, b)
		if q.AsReleased && b.Draining {
			if at.CheckError == "" {
				c.router.ForgetFailedClients(b.ID) // they were those of an earlier release
			}
			state = c.stateWithoutDrain(snap, b)
		}
		if i == 0 || mesh.IsBetterState(state, at.State) {
			at.State = state
		}
	}
	return at
}

func (c *Connections) stateOf(snap *mesh.Snapshot, b *mesh.Backend) string {
	if _, _, ok := snap.LeftOut(b.ID); ok { // it can be drained, but is never up
		return cmp.Or(string(route.Excluded(b, 0)), "left out")
	}
	_, _, why := c.router.Load(b, time.Now())
	return cmp.Or(string(why), mesh.BackendUp)
}

// stateWithoutDrain returns the state that a drained backend will have when its drain ends.
func (c *Connections) stateWithoutDrain(snap *mesh.Snapshot, b *mesh.Backend) string {
	undrained := new(*b)
	undrained.Draining = false
	state := c.stateOf(snap, undrained)
	if state == string(route.Unchecked) { // the router follows only the verdicts of backends that serve
		return mesh.BackendUp
	}
	return state
}

// countOwn returns this POP's connections to a backend and its replicas. It reads the slots, because the snapshot
// lacks the addresses that have left DNS.
func (c *Connections) countOwn(snap *mesh.Snapshot, backend string) (sum int64) {
	for id, n := range c.router.Slots.Connections() { // first, because a request can become a free stream
		if selects(snap, backend, id) {
			sum += n
		}
	}
	for id, streams := range c.router.Slots.Streams() {
		if selects(snap, backend, id) {
			sum += streams.Free
		}
	}
	return sum
}

// selects reports whether id is the wanted backend or one of its replicas, and not another row with a replica's name.
func selects(snap *mesh.Snapshot, wanted, id string) bool {
	if !mesh.SelectsID(wanted, id) {
		return false
	}
	b, exists := snap.Backend(id)
	return id == wanted || !exists || b.Row == wanted
}

// checkFunc is a method of Health.
type checkFunc func(context.Context, *mesh.Backend) error

// checkAny checks backends at the same time. It returns nil as soon as one passes, and otherwise the last failure.
func checkAny(ctx context.Context, backends []*mesh.Backend, check checkFunc) (err error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	results := make(chan error, len(backends))
	for _, b := range backends {
		go func() { results <- checkAwake(ctx, b, check) }()
	}
	for range backends {
		if err = <-results; err == nil {
			break
		}
	}
	return err
}

// checkAwake checks a backend, unless its agent does that during the next start.
func checkAwake(ctx context.Context, b *mesh.Backend, check checkFunc) error {
	switch {
	case b.Sleeps():
		return nil
	case b.LacksAgent():
		return errors.New(mesh.NoAgent)
	case b.StartFailure() != "":
		return errors.New(b.StartFailure())
	}
	return check(ctx, b)
}
