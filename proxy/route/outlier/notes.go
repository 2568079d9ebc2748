package outlier

import (
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// A POP names its outliers in its load report.

const (
	noteTopic  = "outlier"
	maxNotes   = 16        // that are sent, and that are followed for each peer
	usedWithin = time.Hour // since this POP last had a client at a backend, for a note to count
)

// publish names the latest outliers, which the peers are least likely to know.
func (t *Tracker) publish(all []*Ejection) {
	var notes []reports.Note
	for _, e := range all[max(0, len(all)-maxNotes):] {
		notes = append(notes, reports.Note{App: e.Backend.App, Text: e.Backend.ID})
	}
	t.router.SetNotes(noteTopic, notes)
}

// followNotes treats the notes of all peers like one failed client. So a false note costs one comparison in 10 s.
func (t *Tracker) followNotes(snap *mesh.Snapshot, now time.Time) {
	if !t.IsEnabled() {
		return
	}
	for _, notes := range t.router.PeerNotes(noteTopic, now) {
		for _, note := range notes[:min(len(notes), maxNotes)] {
			b, exists := snap.Backend(note.Text)
			if usedAt, _ := t.router.LastConnect(note.Text); exists && now.Sub(usedAt) < usedWithin {
				t.Compare(b, t.router.Slots.Get(b.ID), Cause{ByWait: true}, now)
			}
		}
	}
}
