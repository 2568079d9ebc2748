package route

import (
	"fmt"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// tell makes a POP send a regular report at the next tick, only to the named POPs.
func (m *sharingMesh) tell(from int, to ...int) reports.Report {
	m.now = m.now.Add(reports.UrgentEvery)
	m.reporters[from].sender.Record(reports.Report{}, true, 2, true) // the last regular one was long ago
	report, _ := m.routers[from].Report(&m.reporters[from], m.now)
	report.POP, report.Seq = fmt.Sprint(from), uint64(m.now.UnixNano())
	for _, pop := range to {
		m.routers[pop].Learn(report, m.now)
	}
	return report
}

// askUnheard lets the first POP want 20 slots for a while, in which the last POP reports but hears nothing of it.
func (m *sharingMesh) askUnheard(d time.Duration) (open int) {
	for end := m.now.Add(d); m.now.Before(end); {
		m.pick(0, 20-len(m.open[0]), true)
		m.tell(0, 1)
		m.tell(1, 0, 2)
		m.tell(2, 0, 1)
	}
	return len(m.open[0])
}

func TestClaimWaitsForItsAnswerButNotForEver(t *testing.T) {
	m := newSharingMesh(singleWorkers(20)...)
	if open := m.askUnheard(time.Second); open > 12 {
		t.Errorf("%d of 20 slots are taken without an answer", open)
	}
	if open := m.askUnheard(2 * time.Second); open != 20 {
		t.Errorf("%d of 20 got in", open)
	}
}

func TestQuestionAndAnswersEndWithTheExchange(t *testing.T) {
	m := newSharingMesh(backend("db", "sa", hard(30)))
	m.burst([3]int{20, 0, 0})
	m.pass(3 * reports.Every)
	for pop := range m.routers {
		if notes := m.tell(pop).Notes; len(notes["q"])+len(notes["a"]) > 0 {
			t.Errorf("POP %d still sends %v", pop, notes)
		}
	}
}

func TestWithdrawnQuestionIsNotOverdue(t *testing.T) {
	m := newSharingMesh(singleWorkers(20)...)
	m.restart(0) // the first report of a process asks a question, and the second withdraws it
	m.tell(1, 0)
	m.tell(2, 0)
	m.tell(0, 1, 2)
	m.tell(0, 1, 2)
	m.pass(2 * reports.SilentAfter)
	if open := m.askUnheard(time.Second); open > 12 {
		t.Errorf("%d of 20 slots are taken without an answer", open)
	}
}

// setBackends replaces the backends that one POP knows.
func (m *sharingMesh) setBackends(pop int, backends ...mesh.Backend) {
	snap := snapshot("sa", backends...)
	snap.Self.Node = fmt.Sprint(pop)
	m.routers[pop].Update(snap, m.now)
}

// Each POP resolves the name of a row with --spread by itself, so one can use a replica that the others do not know yet.
func TestAnswerHoldsForALimitThatAppearsLater(t *testing.T) {
	for name, prepare := range map[string]func(m *sharingMesh, pop int){
		"new backend":      func(*sharingMesh, int) {},
		"its slot is kept": func(m *sharingMesh, pop int) { m.routers[pop].Slots.Get("web") },
		"it had no limit":  func(m *sharingMesh, pop int) { m.setBackends(pop, backend("web", "sa")) },
	} {
		for _, limit := range []int{1, 4, 30} {
			m, web := newSharingMesh(), backend("web", "sa", hard(int64(limit)))
			prepare(m, 1)
			prepare(m, 2)
			m.setBackends(0, web)
			m.pick(0, limit, true)
			m.pass(3 * reports.UrgentEvery) // the others answer the claim

			m.setBackends(1, web)
			m.setBackends(2, web)
			if got := m.burst([3]int{limit, limit, limit}); got[0]+got[1]+got[2] != limit {
				t.Errorf("%s: %v got in, want %d in all", name, got, limit)
			}
		}
	}
}

func TestShareOfANewBackendReturnsWhenTheClaimEnds(t *testing.T) {
	m, web := newSharingMesh(), backend("web", "sa", hard(30))
	m.setBackends(0, web)
	m.pick(0, 30, true)
	m.pass(3 * reports.UrgentEvery)

	m.setBackends(1, web)
	m.closeAll(0)
	m.setBackends(0) // ends the claim before the second POP reports again
	m.tell(0, 1)
	m.pass(time.Second)
	if m.pick(1, 10, false); len(m.open[1]) != 10 {
		t.Errorf("%d got in without a wait, want the equal share of 10", len(m.open[1]))
	}
}
