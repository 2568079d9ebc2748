package route

import (
	"testing"
	"time"
)

// addPOPOf10 makes the first POP hear of one that reads no short reports.
func (m *sharingMesh) addPOPOf10() {
	notes := Notes{claimTopic: claimNotes(map[string]int64{"": repeatsNumbers})}
	m.routers[0].Learn(Report{POP: "old", At: m.now, Notes: notes}, m.now)
}

func TestOnlyReportsBetweenRegularOnesLeaveOutRates(t *testing.T) {
	for _, hasOlderPOP := range []bool{false, true} {
		m := newSharingMesh(backend("db", "sa", hard(9)), backend("other", "sa", app("other")))
		sender, receiver := m.routers[0], m.routers[1]
		if hasOlderPOP {
			m.addPOPOf10()
		}
		sender.Pick(Query{App: "other"}, nil, m.now, 1)
		m.pick(0, 1, true)
		for began := m.now; !m.reporters[0].lastRegular.After(began); {
			m.pass(UrgentEvery)
		}
		before := receiver.Reported(m.now)[0].Rate

		m.pick(0, 8, true) // raises a claim
		report, due := sender.Report(&m.reporters[0], m.now.Add(time.Millisecond))
		if hasRates := len(report.Rates) == 2; !due || hasRates != hasOlderPOP {
			t.Errorf("beside a POP of 1.0: %t; the early report is %+v", hasOlderPOP, report)
		}
		report.POP, report.Seq = "0", uint64(report.At.UnixNano())
		receiver.Learn(report, report.At)
		if after := receiver.Reported(report.At)[0].Rate; before == 0 || after < before/2 {
			t.Errorf("the receiver had the rate %v, and now has %v", before, after)
		}
		if whole := sender.Whole(&m.reporters[0], report.At); len(whole.Rates) != 2 || whole.isShort() {
			t.Errorf("the whole report is %+v, want both rates", whole)
		}
	}
}
