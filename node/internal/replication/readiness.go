package replication

// expectsPeers reports whether there should be other POPs.
func (r *Replication) expectsPeers() bool {
	return len(r.cfg.Settings.Join) > 0 || len(r.knownPeers.List()) > 0
}

// Size is the size of a mesh, and the largest one in which each POP has a stream to each other one.
type Size struct {
	POPs        int // with this one; a POP that does not answer counts until it is forgotten
	FanoutLimit int
}

// Excess returns the number of POPs above FanoutLimit, or 0.
func (s Size) Excess() int { return max(s.POPs-s.FanoutLimit, 0) }

func (r *Replication) size() Size {
	return Size{POPs: len(r.knownPeers.List()) + 1, FanoutLimit: r.cfg.Settings.FanoutLimit}
}

// isFullMesh implements loadPeers.
func (r *Replication) isFullMesh() bool { return r.size().Excess() == 0 }

// Faults returns why this POP is worse than other POPs: it cannot store records, so that it falls behind, or
// the mesh rejects it.
func (r *Replication) Faults() (reasons []string) {
	if why := r.streams.Unable(); why != "" {
		reasons = append(reasons, "cannot store changes from other POPs: "+why)
	}
	if why := r.records.DiskProblem(); why != "" {
		reasons = append(reasons, why)
	}
	if reason := r.streams.Refusal(); reason != "" && r.startedEmpty && !r.hasSynced() {
		reasons = append(reasons, "this POP has no rows, because the mesh rejects it: "+reason)
	}
	return reasons
}

// hasSynced reports whether this POP has had its first exchange with another one.
func (r *Replication) hasSynced() bool {
	select {
	case <-r.streams.Synced():
		return true
	default:
		return false
	}
}

// Ready reports whether mesh time is known and this POP does not wait for the other POPs' rows.
func (r *Replication) Ready() bool { return !r.timeUnknown() && len(r.Waiting()) == 0 && !r.Partial() }

// Waiting returns a reason while the POP waits for its first sync; see firstSync and guardWait.
func (r *Replication) Waiting() []string {
	if reason := r.waiting.Load(); reason != nil {
		return []string{*reason}
	}
	return r.AwaitedGuards()
}

// routesAnything reports whether the snapshot has a backend or a service.
func (r *Replication) routesAnything() bool {
	snap := r.db.Router.Snapshot()
	return snap.Backends.Len()+len(snap.Services) > 0
}

// HasRows reports whether this POP can know what the mesh serves: it had rows at its start, or does not wait
// for those of the other POPs.
func (r *Replication) HasRows() bool { return !r.startedEmpty || len(r.Waiting()) == 0 }
