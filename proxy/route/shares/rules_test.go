package shares

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
	"pgregory.net/rapid"
)

// TestDivisionIsExact: POPs that know the same take all slots of the limit, and no more.
func TestDivisionIsExact(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var parties []party
		var open, sum int64
		for range rapid.IntRange(2, 6).Draw(t, "POPs") {
			n := rapid.Int64Range(0, 5).Draw(t, "open")
			parties, open = append(parties, party{open: n, wanted: n + rapid.Int64Range(0, 40).Draw(t, "more")}), open+n
		}
		limit := open + rapid.Int64Range(1, 60).Draw(t, "free")
		for i, p := range parties {
			seen := slices.Clone(parties)
			seen[i].open = 0
			sum += max(p.open, divide(limit, seen, i))
		}
		if sum != limit {
			t.Fatalf("%d slots of %d for %v", sum, limit, parties)
		}
	})
}

// TestExcessOfAPeerIsNotSharedAtOnce: the first POP has just opened 6 of 9 slots. The second may not know that, and go by 3.
func TestExcessOfAPeerIsNotSharedAtOnce(t *testing.T) {
	parties := []party{{open: 6, wanted: 9}, {wanted: 9}, {wanted: 9}}
	if left := leftByRises(9, parties, []int64{2, 0, 0}, 2); left != 0 {
		t.Errorf("the third POP may take %d", left)
	}
	if left := min(divide(9, parties, 2), leftByRises(9, parties, []int64{6, 0, 0}, 2)); left != 1 {
		t.Errorf("when all know of it, the third POP may take %d, want 1", left)
	}
}

func TestInvalidClaimsAreIgnored(t *testing.T) {
	notes := reports.Notes{claimTopic: {{App: "a", Text: "-1"}, {App: "b", Text: "many"}, {App: "c", Text: "99999999999999999999"}, {App: "d", Text: "7"}}}
	if got := claimsIn(notes); len(got) != 1 || got["d"] != 7 {
		t.Errorf("%v, want only d", got)
	}
}

func TestAnswersToOthersAreIgnored(t *testing.T) {
	const latest = 1 << 30
	var g dialogue
	g.learn(reports.Notes{answerTopic: {numberNote(latest + 1), numberNote(latest - recentQuestions), {Text: "?"}, {Text: "zzzzzzzzzzzzzzzz"}}}, latest)
	if g.answered != 0 {
		t.Errorf("question %d counts as answered", g.answered)
	}
}

// A pick may have a table with a limit that the reporter's snapshot still lacks.
func TestClaimedShareStaysFrozenWhileItIsReset(t *testing.T) {
	var share Share
	share.Freeze()
	d := &Division{claimed: map[string]bool{"db": true}}
	var reporter sync.WaitGroup
	var isDone atomic.Bool
	reporter.Go(func() {
		defer isDone.Store(true)
		for range 200_000 {
			d.Add(Backend{ID: "db", Share: &share})
		}
	})
	defer reporter.Wait()
	for !isDone.Load() {
		if !share.isDivided.Load() {
			t.Fatal("a pick could take a free slot that a peer has claimed")
		}
	}
}
