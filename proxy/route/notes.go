package route

import (
	"strings"

	"github.com/edgeproxy/edgeproxy/geo"
)

// Note is a short text about an app that a POP repeats in each of its reports. It travels as the rate 0
// of a region that cannot exist, so that POPs before 0.3 ignore it and pass it on.
type Note struct{ App, Text string }

// maxNoteBytes limits the app of a Note, and its topic and text together. Peers reject longer names.
const maxNoteBytes = 250

func notePrefix(topic string) string { return "\x00" + topic + " " }

// SetNotes replaces this POP's notes on a topic, which is one word. It shortens texts that are too long.
func (r *Router) SetNotes(topic string, notes []Note) {
	clip := func(s string) string { return s[:min(len(s), maxNoteBytes)] }
	places := make([]AppRegion, len(notes))
	for i, n := range notes {
		places[i] = AppRegion{clip(n.App), geo.Region(clip(notePrefix(topic) + n.Text))}
	}
	r.estimate.notes.Store(topic, places)
}

// withNotes adds this POP's notes to the rates of a report.
func (r *Router) withNotes(rates map[AppRegion]float64) map[AppRegion]float64 {
	for _, places := range r.estimate.notes.Range {
		for _, place := range places.([]AppRegion) {
			rates[place] = 0
		}
	}
	return rates
}

// Notes returns the notes of the POP on a topic, in any order. Their texts are not validated.
func (r Reported) Notes(topic string) (notes []Note) {
	for place := range r.rates {
		if text, ok := strings.CutPrefix(string(place.Region), notePrefix(topic)); ok {
			notes = append(notes, Note{place.App, text})
		}
	}
	return notes
}
