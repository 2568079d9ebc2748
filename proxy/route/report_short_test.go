package route

import (
	"testing"
	"time"
)

func TestOnlyReportsBetweenRegularOnesLeaveOutRates(t *testing.T) {
	m := newSharingMesh(backend("db", "sa", hard(9)), backend("other", "sa", app("other")))
	sender, receiver := m.routers[0], m.routers[1]
	sender.Pick(Query{App: "other"}, nil, m.now, 1)
	m.pick(0, 1, true)
	m.tell(0, 1, 2)
	before := receiver.Reported(m.now)[0].Rate()

	m.pick(0, 8, true) // raises a claim
	report, due := sender.Report(&m.reporters[0], m.now.Add(time.Millisecond))
	if !due || len(report.Rates) != 0 {
		t.Errorf("the early report is %+v", report)
	}
	report.POP, report.Seq = "0", uint64(report.At.UnixNano())
	receiver.Learn(report, report.At)
	if after := receiver.Reported(report.At)[0].Rate(); before == 0 || after < before/2 {
		t.Errorf("the receiver had the rate %v, and now has %v", before, after)
	}
	if whole := sender.Whole(&m.reporters[0], report.At); len(whole.Rates) != 2 || whole.IsShort() {
		t.Errorf("the whole report is %+v, want both rates", whole)
	}
}
