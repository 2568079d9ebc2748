package sqlite

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"pgregory.net/rapid"
)

// TestClaims runs POPs with random faults: wrong clocks that are changed and corrected,
// wrong mesh time, starts without peers, restarts, restores of older files, and interrupted
// connections. Meanwhile they write, send and pull at random. It checks that a POP has
// every write that its heads claim, or a later one, in the row or in the quarantine, so
// that equal heads mean equal rows. When all clocks are right again, all POPs agree and the
// quarantine is empty, except for writes from the far future that came with a copied file.
func TestClaims(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	checkProperty(t, func(t testing.TB, r *rapid.T) {
		s := newClaimants(t, r)
		for range rapid.IntRange(1, 40).Draw(r, "steps") {
			s.step()
			s.check()
		}
		s.heal()
	})
}

// claimTest contains the POPs, and every write that any of them ever had.
type claimTest struct {
	t      testing.TB
	r      *rapid.T
	dir    string
	now    int64 // real time
	pops   []*claimPOP
	ever   map[crdt.Key][]crdt.Record
	copies int  // number of file copies so far
	old    bool // a file was replaced by an older copy
}

// claimPOP is a POP with a clock of its own.
type claimPOP struct {
	*pop
	off   int64 // how far its clock is ahead
	wrong int64 // error of its mesh time
	heard bool  // heard another POP's clock since the start
	met   bool  // ever heard another POP
	wires map[*claimPOP][]crdt.Delta
	copy  string // of its file, if one was made
}

func newClaimants(t testing.TB, r *rapid.T) *claimTest {
	s := &claimTest{t: t, r: r, dir: t.TempDir(), now: 1_700_000_000_000, ever: map[crdt.Key][]crdt.Record{}}
	for _, node := range []string{"sa", "us", "eu"} {
		c := &claimPOP{wires: map[*claimPOP][]crdt.Delta{}}
		c.pop = &pop{Store: openStore(t, filepath.Join(s.dir, node)), t: t, life: Life{Node: node}}
		c.pop.now = func() int64 {
			if c.heard {
				return s.now + c.wrong
			}
			return s.now + c.off
		}
		c.pop.heard = func() bool { return c.heard }
		c.untimed = func() bool { return c.met && !c.heard }
		c.begin()
		s.pops = append(s.pops, c)
	}
	return s
}

var offs = []int64{0, 0, 0, 200, -200, 2000, -2000, hour, -hour, year2262 - 1_700_000_000_000}

func (s *claimTest) step() {
	s.now += int64(rapid.SampledFrom([]int{0, 1, 100, 1000}).Draw(s.r, "tick"))
	c := s.pops[rapid.IntRange(0, 2).Draw(s.r, "at")]
	other := s.pops[rapid.IntRange(0, 2).Draw(s.r, "other")]
	id := rapid.SampledFrom([]string{"a", "b"}).Draw(s.r, "row")
	switch rapid.IntRange(0, 15).Draw(s.r, "what") {
	case 0:
		raw(s.t, c.path, "DELETE FROM backends WHERE id = '"+id+"'")
	case 1, 2, 3:
		column, value := rapid.SampledFrom([]string{"port", "weight"}).Draw(s.r, "column"), rapid.IntRange(1, 99).Draw(s.r, "value")
		raw(s.t, c.path, fmt.Sprintf("INSERT INTO backends (id, %s) VALUES ('%s', %d) ON CONFLICT DO UPDATE SET %s = excluded.%s", column, id, value, column, column))
	case 4, 5, 6:
		s.takeLocalChanges(c)
	case 7, 8:
		s.pull(c, other, rapid.SampledFrom([]int{1, 1 << 20}).Draw(s.r, "limit"))
	case 9:
		s.deliver(other, c)
	case 10:
		c.off = rapid.SampledFrom(offs).Draw(s.r, "clock")
	case 11:
		c.wrong = rapid.SampledFrom(offs[:7]).Draw(s.r, "mesh time")
	case 12:
		s.restart(c)
	case 13:
		if !c.untimed() { // as package node does
			must(c.Release(s.t.Context()))
		}
	case 14:
		s.copyOrRestore(c, other)
	case 15:
		if !c.untimed() {
			if f := c.pop.check(); len(f.Restored)+len(f.Damaged)+len(f.Unshown)+f.Edited > 0 {
				s.r.Fatalf("%s: %+v", c.life.Node, f)
			}
		}
	}
}

// takeLocalChanges takes local changes, and sends them to the POPs that were met since the start.
func (s *claimTest) takeLocalChanges(c *claimPOP) {
	d, err := c.Fold(s.t.Context())
	if err != nil && !c.untimed() {
		s.r.Fatal(err)
	}
	for to := range c.wires {
		if !d.Alone && len(d.Ranges) > 0 {
			c.wires[to] = append(c.wires[to], d)
		}
	}
}

// pull asks for all missing writes. It needs the whole answer: after a part of it, the
// write that overrides a claimed one may be in the rest.
func (s *claimTest) pull(c, from *claimPOP, limit int) {
	if c == from {
		return
	}
	for _, pair := range [][2]*claimPOP{{c, from}, {from, c}} {
		pair[0].heard, pair[0].met = true, true
		pair[0].wires[pair[1]] = append(pair[0].wires[pair[1]], crdt.Delta{})
	}
	for more := true; more; {
		d, m, err := from.Since(s.t.Context(), must(c.Heads(s.t.Context())), limit)
		if err != nil {
			s.r.Fatal(err)
		}
		more = m
		must(c.Apply(s.t.Context(), from.life.Node, d))
	}
}

// deliver applies the next message of a connection.
func (s *claimTest) deliver(from, to *claimPOP) {
	if wire := from.wires[to]; len(wire) > 0 {
		from.wires[to] = wire[1:]
		must(to.Apply(s.t.Context(), from.life.Node, wire[0]))
	}
}

// restart stops a POP, cleanly or not, and starts it again. Messages on its connections are
// lost.
func (s *claimTest) restart(c *claimPOP) {
	if rapid.Bool().Draw(s.r, "clean") {
		if err := c.End(s.t.Context()); err != nil {
			s.r.Fatal(err)
		}
	}
	s.begin(c, func() { c.pop.begin() })
}

func (s *claimTest) begin(c *claimPOP, how func()) {
	c.heard = false
	for _, x := range s.pops {
		delete(c.wires, x)
		delete(x.wires, c)
	}
	how()
}

// copyOrRestore copies a file, or replaces a POP's file by a copy of its own or another's.
func (s *claimTest) copyOrRestore(c, other *claimPOP) {
	if c.copy == "" {
		c.copy = filepath.Join(s.dir, fmt.Sprintf("copy-%d", s.copies))
		s.copies++
		if err := c.Backup(s.t.Context(), c.copy); err != nil {
			s.r.Fatal(err)
		}
		return
	}
	s.begin(other, func() { other.restore(c.copy) })
	c.copy, s.old = "", true
}

// heldRecords returns all records of a POP, each merged with its changes in the quarantine.
func (s *claimTest) heldRecords(c *claimPOP) map[crdt.Key]crdt.Record {
	all := map[crdt.Key]crdt.Record{}
	// c.all would leave out the rows whose delete is in the quarantine.
	err := c.scanAll(s.t.Context(), func(rec crdt.Record, damaged error) {
		if damaged != nil {
			s.r.Error(damaged)
		}
		all[rec.Key] = clone(rec)
	})
	if err != nil {
		s.r.Fatal(err)
	}
	err = c.withReplica(s.t.Context(), func(p *replica) error {
		held, err := p.readQuarantine(context.Background(), c.writer, "")
		for _, h := range held {
			if rec, there := all[h.rec.Key]; there {
				h.rec = crdt.Merge(rec, h.rec)
			}
			all[h.rec.Key] = h.rec
		}
		return err
	})
	if err != nil {
		s.r.Fatal(err)
	}
	return all
}

// check verifies the heads of every POP.
func (s *claimTest) check() {
	have := make([]map[crdt.Key]crdt.Record, len(s.pops))
	for i, c := range s.pops {
		have[i] = s.heldRecords(c)
		for key, rec := range have[i] {
			if list := s.ever[key]; len(list) == 0 || !list[len(list)-1].Equal(rec) {
				s.ever[key] = append(list, rec)
			}
		}
	}
	for i, c := range s.pops {
		heads := must(c.Heads(s.t.Context()))
		for key, list := range s.ever {
			for _, rec := range list {
				has := have[i][key]
				has.Key = key
				if want := claimed(rec, heads); !crdt.Merge(has, want).Equal(has) {
					s.r.Fatalf("%s claims %v\nand of %v it lacks some of %+v\n%+v, it has %+v\n%+v", c.life.Node, heads, key, want.Cells, want.Dead, has.Cells, has.Dead)
				}
			}
		}
	}
}

// heal corrects all clocks and exchanges everything. Some writes only arrive by a
// comparison of the rows: those that arrived early, and that their own origin lost with its
// file.
func (s *claimTest) heal() {
	s.now += 2 * hour
	for _, c := range s.pops {
		c.off, c.wrong = 0, 0
	}
	for range 3 {
		for _, c := range s.pops {
			for _, from := range s.pops {
				for range 3 {
					s.takeLocalChanges(c)
				}
				s.pull(c, from, 1<<20)
			}
		}
		s.check()
	}
	if s.old {
		s.compare()
	}
	for _, c := range s.pops {
		must(c.Release(s.t.Context()))
	}
	s.wantAgreement()
}

// wantAgreement fails unless all POPs have the same writes, and show the same rows if their
// quarantine is empty.
func (s *claimTest) wantAgreement() {
	var complete []*claimPOP // POPs with an empty quarantine
	for _, c := range s.pops {
		sameHeads(s.t, s.pops[0].pop, c.pop)
		if a, b := s.heldRecords(s.pops[0]), s.heldRecords(c); !maps.EqualFunc(a, b, crdt.Record.Equal) {
			s.r.Fatalf("equal heads, and %s has %v\n%s has %v", s.pops[0].life.Node, a, c.life.Node, b)
		}
		quarantine := must(c.Quarantine(s.t.Context()))
		for _, held := range quarantine {
			// A copied file can bring writes from the year 2262 that no POP can give new stamps.
			// The POP with that file shows them, and the others keep them in the quarantine.
			if !s.old || held.Ahead < 24*time.Hour {
				s.r.Fatalf("%v waits at %s: %s", held.Key, c.life.Node, held.Reason)
			}
		}
		if len(quarantine) == 0 {
			complete = append(complete, c)
			wantEqual(s.t, complete[0].pop, c.pop)
		}
	}
}

func (s *claimTest) compare() {
	for range 2 {
		for _, c := range s.pops {
			for _, from := range s.pops {
				var d crdt.Delta
				for _, rec := range s.heldRecords(from) {
					d.Records = append(d.Records, rec)
				}
				must(c.Apply(s.t.Context(), from.life.Node, d))
			}
		}
	}
}

// claimed returns the part of a record that the heads cover.
func claimed(rec crdt.Record, heads crdt.VersionVector) crdt.Record {
	now := crdt.Record{Key: rec.Key}
	for _, c := range rec.Cells {
		if heads.Covered(c.Stamp) {
			now.Cells = append(now.Cells, c)
		}
	}
	if heads.Covered(rec.Dead) {
		now.Dead = rec.Dead
	}
	return now
}
