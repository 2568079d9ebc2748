package warnings

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
)

// describeAll returns what all kinds find at a POP with this snapshot.
func (p *fakePOP) describeAll(snap *mesh.Snapshot) string {
	p.facts.Listener, p.facts.HasZones = DefaultListener{Addr: ":8080"}, true
	p.router.Update(snap, time.Now())
	p.tracker.emptyApps = emptyApps{} // a new POP cannot know which apps have had backends or visitors
	v := p.tracker.update(func(*kind) bool { return false })
	var lines []string
	for i := range kinds {
		for _, w := range kinds[i].find(v) {
			lines = append(lines, fmt.Sprint(kinds[i].id, w.App, w.Subject, w.Text, w.Command))
		}
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

func TestWarningsAfterChangesEqualThoseOfANewPOP(t *testing.T) {
	followed, _ := twoPOPs()
	seen := map[string]bool{}
	for step := range meshtest.RandomSteps(t, 400) {
		fresh, _ := twoPOPs()
		got, want := followed.describeAll(step.Followed), fresh.describeAll(step.Fresh)
		if got != want {
			t.Fatalf("after changes:\n%s\nat a new POP:\n%s", got, want)
		}
		seen[got] = true
	}
	if len(seen) < 20 {
		t.Errorf("the rows have caused only %d different lists", len(seen))
	}
}
