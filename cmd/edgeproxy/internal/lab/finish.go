package lab

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// finish ends what the steps have left open, while there is still traffic: it heals a partition,
// ends the checks of drained regions, and waits until revived backends have clients again.
func (s *scenario) finish(ctx context.Context) {
	if s.partition != nil && ctx.Err() == nil {
		if err := s.runStep(ctx, Step{Verb: "heal"}); err != nil {
			s.record("the partition heals at the end", false, "%v", err)
		}
	}
	for region := range maps.Clone(s.drained) {
		s.endDrain(region)
	}
	if _, err := waitUntil(ctx, 2*maxWait, func() bool { return s.checkReturned(ctx) }); err == nil || ctx.Err() != nil {
		return
	}
	s.mu.Lock()
	missing := slices.Sorted(maps.Keys(s.returning))
	s.mu.Unlock()
	for _, id := range missing {
		s.record(id+" takes clients again", false, "no client within %s", 2*maxWait)
	}
}

// checkDatabases waits until all POPs have the same records, and checks that everything that was
// written is in every routing.db.
func (s *scenario) checkDatabases(ctx context.Context) {
	pops := s.testbed.allPOPs()
	var differences []string
	// A write that a POP has not read from its database yet is in no digest. So equal digests are not
	// enough: the rows must be right too.
	duration, err := waitUntil(ctx, maxWait, func() bool {
		differences = s.databaseErrors(ctx, pops)
		return len(differences) == 0 && len(digests(ctx, pops)) == 1
	})
	if ctx.Err() != nil {
		return
	}
	all := digests(ctx, pops)
	s.record("all routing.db are equal at the end", err == nil || len(all) == 1, "%d POPs, checksums %s, after %s",
		len(pops), strings.Join(slices.Sorted(maps.Keys(all)), " "), duration.Round(time.Millisecond))

	detail := fmt.Sprintf("%d writes, checked on %d POPs", s.testbed.written.writes(), len(pops))
	s.record("no write was lost", len(differences) == 0, "%s", strings.Join(append([]string{detail}, differences...), "; "))
}

// databaseErrors returns the differences between each POP's database and the written rows.
func (s *scenario) databaseErrors(ctx context.Context, pops []*pop) []string {
	var differences []string
	for _, p := range pops {
		diff, err := s.testbed.written.compareFile(ctx, p.db)
		if err != nil {
			diff = err.Error()
		}
		if diff != "" {
			differences = append(differences, fmt.Sprintf("on %s: %s", p.name, diff))
		}
	}
	return differences
}

// digests returns the digests of the POPs' records, with the number of POPs for each. A POP that
// lacks records or does not answer gets a digest of its own.
func digests(ctx context.Context, pops []*pop) map[string]int {
	all := map[string]int{}
	for _, p := range pops {
		st, err := p.node.Status(ctx)
		digest := st.Records.Digest
		if len(digest) > 16 {
			digest = digest[:16]
		}
		switch {
		case err != nil || digest == "":
			digest = p.name + ":" + fmt.Sprint(err)
		case st.Records.Missing > 0 || st.Records.Quarantined > 0:
			digest = fmt.Sprintf("%s:lacks %d", p.name, st.Records.Missing)
		}
		all[digest]++
	}
	return all
}
