package monitor

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/health"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

func TestEachPOPHasThreeWatchers(t *testing.T) {
	for _, size := range []int{1, 2, 3, 4, 5, 100} {
		var pops []poplist.POP
		for i := range size {
			pops = append(pops, poplist.POP{Name: fmt.Sprintf("pop-%03d", i)})
		}
		watchers := map[string]int{}
		for i, self := range pops {
			for _, p := range watched(&poplist.List{Self: self, Alive: slices.Delete(slices.Clone(pops), i, i+1)})[1:] {
				watchers[p.Name]++
			}
		}
		for _, p := range pops {
			if want := min(3, size-1); watchers[p.Name] != want {
				t.Errorf("%s of %d has %d watchers, want %d", p.Name, size, watchers[p.Name], want)
			}
		}
	}
}

func TestDead(t *testing.T) {
	now := time.Unix(1e9, 0)
	for _, test := range []struct {
		name      string
		silentFor []int // seconds, of the peers a, b, c …
		want      string
	}{
		{"one after the other", []int{300, 200, 100, 0}, "abc"},
		{"all, one after the other", []int{300, 200, 100}, "abc"},
		{"cut off", []int{61, 60, 59, 58}, ""},
		{"cut off after one has died", []int{300, 61, 60}, "a"},
		{"a minority at once", []int{60, 60, 0, 0}, "ab"},
		{"cut off together with another POP", []int{60, 60, 60, 0}, ""},
	} {
		m := &Monitor{board: health.NewBoard()}
		var peers []poplist.POP
		for i, seconds := range test.silentFor {
			name, at := string(rune('a'+i)), now.Add(-time.Duration(seconds)*time.Second)
			peers = append(peers, poplist.POP{Name: name, Alive: seconds == 0})
			m.board.Learn(health.Report{POP: name, Incarnation: 1, Seq: 1, At: at, Whole: true}, at)
		}
		if got := strings.Join(slices.Sorted(maps.Keys(m.Dead(peers, now))), ""); got != test.want {
			t.Errorf("%s: %q are dead, want %q", test.name, got, test.want)
		}
	}
}

func TestProbeReportsLastingFailures(t *testing.T) {
	const results, want = "+--+----+-++", "      xxxxx "
	p, got := &probe{}, ""
	for _, result := range results {
		p.run = func(context.Context, *probe) error { return map[rune]error{'-': errors.New("no answer")}[result] }
		p.update(t.Context(), time.Now())
		got += map[bool]string{true: "x", false: " "}[p.misses >= lostAfter]
	}
	if got != want {
		t.Errorf("results %q gave faults %q, want %q", results, got, want)
	}
}

func TestFaultOfAnAppFollowsItsBackends(t *testing.T) {
	m, all := &Monitor{router: route.NewRouter(nil)}, probes{}
	rows := mesh.Rows{Backends: [][]any{{"db", "db", "sa", "192.0.2.1", int64(5432), nil, nil, nil, nil, nil}}}
	for _, failure := range []string{"no answer at the first address", "no answer at the second address"} {
		m.router.Update(mesh.NewSnapshot(mesh.POP{}, rows, nil), time.Now())
		m.wantApps(all, true, time.Now())
		p := all[mesh.Fault{App: "db", Unreached: "backends"}]
		p.run = func(context.Context, *probe) error { return errors.New(failure) }
		for range lostAfter {
			p.update(t.Context(), time.Now())
		}
		if p.fault.Error != failure {
			t.Errorf("the fault is %q, want %q", p.fault.Error, failure)
		}
	}
}

func TestFaultOfAnAppEndsAtOnceIfANewAddressAnswers(t *testing.T) {
	for addr, wantFaults := range map[string]int{"192.0.2.1": 1, "192.0.2.2": 0} {
		m, all, now := &Monitor{router: route.NewRouter(nil)}, probes{}, time.Now()
		probeAt := func(addr string, result error) []mesh.Fault {
			rows := mesh.Rows{Backends: [][]any{{"db", "db", "sa", addr, int64(5432), nil, nil, nil, nil, nil}}}
			m.router.Update(mesh.NewSnapshot(mesh.POP{}, rows, nil), now)
			m.wantApps(all, true, now)
			all[mesh.Fault{App: "db", Unreached: "backends"}].run = func(context.Context, *probe) error { return result }
			return all.runDue(t.Context(), now)
		}
		for range lostAfter + 1 {
			probeAt("192.0.2.1", errors.New("refused"))
		}
		if faults := probeAt(addr, nil); len(faults) != wantFaults {
			t.Errorf("at %s: the faults are %v, want %d", addr, faults, wantFaults)
		}
	}
}
