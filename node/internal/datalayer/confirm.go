package datalayer

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/retirement"
	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/questions"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// This file finds the POPs at which a change does not hold yet.
//
//	c := datalayer.NewConfirmer(db, exchange, catchUp)
//	confirmed, err := c.Confirm(ctx, api.Confirm{}) // after a write
//
// It does not look at the change. It sends this POP's heads, and another POP confirms them when it serves by all writes
// up to there. For a POP that is gone, the last heads on its record stream count.

const (
	defaultWait  = 2 * time.Second
	askInterval  = 50 * time.Millisecond  // before a POP is asked again
	arrivalWait  = 500 * time.Millisecond // before a POP answers that writes have not arrived
	pollInterval = 5 * time.Millisecond   // during arrivalWait
)

// verdict is the reason why a POP lacks the writes. The zero value confirms them.
type verdict struct {
	Reason  string `json:"reason,omitempty"`
	Lasting bool   `json:"lasting,omitempty"` // a short wait will not help
}

var (
	silent    = verdict{Reason: "it does not answer; it may be cut off"}
	notStored = verdict{Reason: "it has not stored the change yet"}
)

// Confirmer asks the other POPs whether they serve by all changes that this POP has. It is safe for concurrent use.
type Confirmer struct {
	db      *Database
	catchUp func(context.Context) error
	ask     questions.Ask[question, *verdict]
}

// NewConfirmer returns the confirmer of a POP. catchUp returns when new clients are served by all stored rows.
func NewConfirmer(db *Database, x *questions.Exchange, catchUp func(context.Context) error) *Confirmer {
	c := &Confirmer{db: db, catchUp: catchUp}
	c.ask = questions.Add(x, "confirm", "confirmed", c.answer)
	return c
}

// Confirm carries out api.Client.Confirm.
func (c *Confirmer) Confirm(ctx context.Context, request api.Confirm) (api.Confirmed, error) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(time.Duration(request.Wait)*time.Millisecond, defaultWait))
	defer cancel()
	pops := poplist.AwaitRoster(ctx, c.db)
	names := pops.Names()
	pending := make([]api.PendingPOP, len(names))
	if len(names) == 0 || pops.LacksRoster {
		for i, name := range names {
			pending[i] = api.PendingPOP{POP: name, Reason: "this POP is new, and does not know all POPs yet"}
		}
		return api.Confirmed{Pending: pending}, nil
	}
	q, err := c.question(ctx)
	for err != nil && loops.Sleep(ctx, askInterval) {
		q, err = c.question(ctx)
	}
	var all sync.WaitGroup
	for i, name := range names {
		if pending[i].POP = name; err != nil {
			pending[i].Reason = c.db.POPs().Self.Name + " cannot send the change: " + strings.ReplaceAll(err.Error(), "this POP", "it")
		} else {
			all.Go(func() { pending[i].Reason = c.await(ctx, name, q, request.Wait > 0) })
		}
	}
	all.Wait()
	return api.Confirmed{Pending: slices.DeleteFunc(pending, func(p api.PendingPOP) bool { return p.Reason == "" })}, nil
}

// ServingBy asks these POPs once. It returns the names of those that have all these writes and an empty quarantine.
func (c *Confirmer) ServingBy(ctx context.Context, pops []poplist.POP, writes crdt.VersionVector) (names []string) {
	if len(writes) > maxWrites {
		return nil
	}
	answers, _ := c.ask(ctx, pops, question{Writes: crdt.VersionVector{}.Missing(writes)})
	for name, v := range answers {
		if v != nil && v.Reason == "" {
			names = append(names, name)
		}
	}
	return names
}

// question first sends the local changes, because they are not in the heads before.
func (c *Confirmer) question(ctx context.Context) (question, error) {
	ctx = context.WithoutCancel(ctx)
	_, sendErr := c.db.Replication().TakeLocalChanges(ctx)
	heads, headsErr := c.db.Store().Heads(ctx)
	held, err := c.db.Store().Quarantine(ctx)
	return question{crdt.VersionVector{}.Missing(heads), len(held)}, cmp.Or(sendErr, headsErr, err)
}

// await returns "" when a POP has confirmed, or else the reason. If patient is set, it waits through lasting faults too.
func (c *Confirmer) await(ctx context.Context, name string, q question, patient bool) string {
	v := c.check(ctx, name, q)
	for v.Reason != "" && (patient || !v.Lasting) && loops.Sleep(ctx, askInterval) {
		if next := c.check(ctx, name, q); next != silent || ctx.Err() == nil { // the last question may be cut short
			v = next
		}
	}
	return v.Reason
}

// check asks a POP once.
func (c *Confirmer) check(ctx context.Context, name string, q question) verdict {
	pops := c.db.POPs()
	pop, _ := pops.Get(name)
	stopped := slices.Contains(pops.Stopped, name)
	if pop.Alive && !stopped {
		short, isWhole := q.shortened(c.db.Replication().Stream(name).Heads)
		answers, _ := c.ask(ctx, []poplist.POP{pop}, short)
		switch v, answered := answers[name]; {
		case !answered:
			return silent
		case v != nil && v.Reason == "" && !isWhole:
			return notStored
		case v != nil:
			return *v
		}
	}
	switch stream := c.db.Replication().Stream(name); {
	case pops.IsGone(name) || c.db.Replication().Covers(ctx, stream.Heads, retirement.HeadsOf(q.Writes)):
		return verdict{}
	case stopped:
		return verdict{"it was stopped, and gets the change when it reaches a POP", true}
	case pop.Failed || !stream.Connected:
		return verdict{silent.Reason, pop.Failed}
	case pop.State == steering.Failing:
		return verdict{Reason: `it is failing; "edgeproxy status" says why`}
	}
	return verdict{Reason: "it has not confirmed the change"}
}

// answer returns the verdict of this POP for another one.
func (c *Confirmer) answer(ctx context.Context, _ string, q question) (*verdict, error) {
	r, wanted := c.db.Replication(), retirement.HeadsOf(q.Writes)
	for began := time.Now(); !r.Covers(ctx, r.Heads(), wanted); {
		if time.Since(began) < arrivalWait && loops.Sleep(ctx, pollInterval) {
			continue
		}
		if why := r.StoreProblem(); why != "" {
			return &verdict{"it cannot store changes: " + why, true}, nil
		}
		return &notStored, nil
	}
	if what := r.Rejected(); what != "" {
		return &verdict{"it has rejected a change to " + what, true}, nil
	}
	held, err := c.db.Store().Quarantine(ctx)
	if len(held) > q.Quarantined {
		return &verdict{Reason: "it holds changes in quarantine: " + held[0].Reason}, nil
	}
	if err := cmp.Or(err, c.catchUp(ctx)); err != nil {
		return &verdict{Reason: "it cannot read its rows: " + err.Error()}, nil
	}
	return &verdict{}, ctx.Err()
}
