package registry

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/registry/expiry"
)

const (
	problemLifetime = 15 * time.Second // agents repeat a problem every 5 s or more often
	maxProblems     = 100
)

// problem is the last report of a machine's Docker agent.
type problem struct {
	text string
	at   time.Time
}

// ReportAgent records the problem of an agent, and returns the registered backends that can be its own.
func (r *Registry) ReportAgent(name string, report api.AgentReport) (found api.AgentBackends) {
	agent := newAgentHost(report.From)
	r.setProblem(name+" at "+agent.addr.String(), report.Problem)
	for b := range r.router.Snapshot().Backends.WithPrefix(name + "-") {
		if !isRegistered(b) || b.Through != "" {
			continue
		}
		isLocal := mesh.ReachIsOnePOP(b.At) // a backend of the region may be on another machine, whose name has this prefix too
		if !isLocal || agent.isBeside(b.Addr.Addr()) {
			unconfirmed := b.Expired || b.Registration.Failing == expiry.Unconfirmed
			found.Backends = append(found.Backends, api.AgentBackend{ID: b.ID, App: b.App, Addr: b.Addr.String(), Local: isLocal, Unconfirmed: unconfirmed})
		}
	}
	return found
}

func (r *Registry) setProblem(agent, text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.problems, func(other string, p problem) bool { return other == agent || time.Since(p.at) > problemLifetime })
	if text != "" && len(r.problems) < maxProblems {
		r.problems[agent] = problem{text, time.Now()}
	}
}

// AgentProblems returns a warning for each agent that reports a problem.
func (r *Registry) AgentProblems() (all []api.Warning) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, agent := range slices.Sorted(maps.Keys(r.problems)) {
		if p := r.problems[agent]; time.Since(p.at) <= problemLifetime {
			all = append(all, api.Warning{Subject: agent, Text: "Docker agent " + agent + ": " + p.text})
		}
	}
	return all
}

// Unconfirm marks the registered backends that only this POP reaches as failing, for all POPs. Their next heartbeat
// ends that. write is like Config.Write.
func Unconfirm(ctx context.Context, snap *mesh.Snapshot, write func(context.Context, func(*sqlite.Tx) error) error) error {
	var ids []string
	for b := range snap.Where(mesh.Registered) {
		if needsConfirmation(snap, b) {
			ids = append(ids, b.ID)
		}
	}
	return unconfirm(ctx, ids, write)
}

func unconfirm(ctx context.Context, ids []string, write func(context.Context, func(*sqlite.Tx) error) error) error {
	if ids == nil {
		return nil
	}
	return write(byPOP(ctx), func(tx *sqlite.Tx) error {
		for _, id := range ids {
			if err := tx.Put(sqlite.Registrations, id, map[string]any{"failing": expiry.Unconfirmed}); err != nil {
				return err
			}
		}
		return nil
	})
}
