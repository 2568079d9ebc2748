package route

import (
	"fmt"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// tell makes a POP send a regular report at the next tick, only to the named POPs.
func (m *sharingMesh) tell(from int, to ...int) Report {
	m.now = m.now.Add(UrgentEvery)
	m.reporters[from].lastRegular = time.Time{}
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
	m.pass(3 * ReportEvery)
	for pop := range m.routers {
		if notes := m.tell(pop).Notes; len(notes[questionTopic])+len(notes[answerTopic]) > 0 {
			t.Errorf("POP %d still sends %v", pop, notes)
		}
	}
}

func TestAnswersToOthersAreIgnored(t *testing.T) {
	const latest = 1 << 30
	var g dialogue
	g.learn(Notes{answerTopic: {numberNote(latest + 1), numberNote(latest - recentQuestions), {Text: "?"}, {Text: "zzzzzzzzzzzzzzzz"}}}, latest)
	if g.answered != 0 {
		t.Errorf("question %d counts as answered", g.answered)
	}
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

func TestWithdrawnQuestionIsNotOverdue(t *testing.T) {
	m := newSharingMesh(singleWorkers(20)...)
	m.reporters[0].claims = nil // as in a new process
	m.tell(0, 1, 2)
	m.tell(0, 1, 2)
	m.pass(2 * silentAfter)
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
			m.pass(3 * UrgentEvery) // the others answer the claim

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
	m.pass(3 * UrgentEvery)

	m.setBackends(1, web)
	m.closeAll(0)
	m.setBackends(0) // ends the claim before the second POP reports again
	m.tell(0, 1)
	m.pass(time.Second)
	if m.pick(1, 10, false); len(m.open[1]) != 10 {
		t.Errorf("%d got in without a wait, want the equal share of 10", len(m.open[1]))
	}
}
