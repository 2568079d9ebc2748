package replication

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
	"github.com/rs/zerolog"
)

func newIdleLoad() *Load {
	router := route.NewRouter(affinity.NewAddresses(time.Minute, 1))
	return NewLoad("eu", 1, router, monitor.New(monitor.Config{}, router, nil, nil, zerolog.Nop()))
}

// releasedRates are the bytes in which 0.7 sends the notes of setNotes. They must never change.
var releasedRates = []gossip.LoadRate{
	{App: "", Region: "\x00claim 1"},
	{App: "000", Region: "\x00warn " + strings.Repeat("w", 244)},
	{App: "db", Region: "\x00claim 7"},
	{App: "db", Region: "\x00stall "},
	{App: "db", Region: "\x00ticket 2 1"},
	{App: strings.Repeat("x", 250), Region: "\x00fail 1 9"},
}

func setNotes(r *route.Router) {
	r.SetNotes("ticket", []reports.Note{{App: "db", Text: "2 1"}})
	r.SetNotes("claim", []reports.Note{{App: "db", Text: "7"}, {Text: "1"}})
	r.SetNotes("stall", []reports.Note{{App: "db"}, {App: "db"}})
	r.SetNotes("warn", []reports.Note{{App: "000", Text: strings.Repeat("w", 300)}})
	r.SetNotes("fail", []reports.Note{{App: strings.Repeat("x", 300), Text: "1 9"}})
	r.SetNotes("new", []reports.Note{{Text: "withdrawn"}})
	r.SetNotes("new", nil)
}

func TestNotesAreSentAsBefore(t *testing.T) {
	l := newIdleLoad()
	setNotes(l.router)
	if got := l.Full().Rates; !slices.Equal(got, releasedRates) {
		t.Errorf("got %#v, want %#v", got, releasedRates)
	}
}

func TestNotesAreReadApartFromRates(t *testing.T) {
	l := newIdleLoad()
	others := []gossip.LoadRate{{App: "db", Region: "eu", Rate: 3}, {App: "db", Region: "claim 9"}, {Region: "\x00"}}
	l.Receive("us", gossip.Load{Life: 1, Seq: 1, Rates: slices.Concat(releasedRates, others)})
	got := l.router.Reported(time.Now())[0]
	for topic, want := range map[string][]reports.Note{
		"claim": {{Text: "1"}, {App: "db", Text: "7"}}, "stall": {{App: "db"}}, "ticket": {{App: "db", Text: "2 1"}}, "new": nil,
	} {
		notes := slices.Clone(got.Notes[topic])
		slices.SortFunc(notes, func(a, b reports.Note) int { return strings.Compare(a.App, b.App) })
		if !slices.Equal(notes, want) {
			t.Errorf("%s: got %q, want %q", topic, notes, want)
		}
	}
	if got.Rate() != 3 {
		t.Errorf("the rate is %v, want 3", got.Rate())
	}
}

// BenchmarkReport makes and reads a report with a few notes.
func BenchmarkReport(b *testing.B) {
	sender, receiver, now := newIdleLoad(), newIdleLoad(), time.Now()
	setNotes(sender.router)
	sender.reporter.Divides.Store(true)
	b.ReportAllocs()
	for seq := uint64(1); b.Loop(); seq++ {
		now = now.Add(reports.Every)
		report, _ := sender.router.Report(&sender.reporter, now)
		m := sender.message(report)
		m.Seq = seq
		receiver.Receive("us", m)
	}
}
