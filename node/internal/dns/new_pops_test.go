package dns

import (
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/geo/steering"
)

// TestMarkNew: a POP is new for ten seconds after it has become ready, and not after a time in which
// this POP heard of no other.
func TestMarkNew(t *testing.T) {
	now := time.Unix(0, 0)
	s := &newPOPs{}
	look := func(after time.Duration, silent ...bool) (isNew []bool) {
		now = now.Add(after)
		all := make([]steering.POP, len(silent))
		for i := range all {
			all[i] = steering.POP{Node: string(rune('a' + i)), State: steering.Ready, Silent: silent[i]}
		}
		s.markNew(all, now)
		for _, p := range all {
			isNew = append(isNew, p.New)
		}
		return isNew
	}
	const yes, no = true, false
	for i, step := range []struct {
		after  time.Duration
		silent []bool
		want   []bool
	}{
		{0, []bool{no, no, no}, []bool{no, no, no}}, // as at the start
		{time.Second, []bool{no, no, yes}, []bool{no, no, no}},
		{time.Second, []bool{no, no, no}, []bool{no, no, yes}},
		{10 * time.Second, []bool{no, no, no}, []bool{no, no, no}},
		{time.Second, []bool{no, yes, yes}, []bool{no, no, no}},
		{time.Second, []bool{no, no, yes}, []bool{no, no, no}}, // the others are back one by one
		{time.Second, []bool{no, no, no}, []bool{no, no, no}},
	} {
		if got := look(step.after, step.silent...); !slices.Equal(got, step.want) {
			t.Errorf("step %d: new %v, want %v", i, got, step.want)
		}
		s.membersKnown = true
	}
}

// TestMarkNewAtFirstStart: if all POPs have started at about the same time, none of them is new, also
// when the first one has been ready for ten seconds.
func TestMarkNewAtFirstStart(t *testing.T) {
	began := time.Unix(0, 0)
	s := &newPOPs{started: "a"}
	for after := time.Duration(0); after < 30*time.Second; after += time.Second / 2 {
		all := []steering.POP{{Node: "a", State: steering.Ready}}
		if after >= time.Second {
			all = append(all, steering.POP{Node: "b", State: steering.Ready})
		}
		if after >= 25*time.Second {
			all = append(all, steering.POP{Node: "c", State: steering.Ready})
		}
		s.markNew(all, began.Add(after))
		for _, p := range all {
			if want := p.Node == "c"; p.New != want {
				t.Errorf("after %s: %s is new %v, want %v", after, p.Node, p.New, want)
			}
		}
		s.membersKnown = true
	}
}
