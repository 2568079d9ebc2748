package replication

import (
	"cmp"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// A load message has no field for notes. So a note travels as the rate 0 of a region that cannot exist: noteMark, the
// topic, a space and the text. Only this file knows that form.
const noteMark = "\x00"

// encodeRates returns the rates and the notes of a report. They are sorted, so that equal reports give equal messages.
func encodeRates(report reports.Report) []gossip.LoadRate {
	count := len(report.Rates)
	for _, notes := range report.Notes {
		count += len(notes)
	}
	all := slices.Grow([]gossip.LoadRate(nil), count)
	for place, rate := range report.Rates {
		all = append(all, gossip.LoadRate{App: place.App, Region: string(place.Region), Rate: min(rate, gossip.MaxLoadRate)})
	}
	for topic, notes := range report.Notes {
		for _, n := range notes {
			all = append(all, gossip.LoadRate{App: n.App, Region: noteMark + topic + " " + n.Text})
		}
	}
	slices.SortFunc(all, func(a, b gossip.LoadRate) int {
		return cmp.Or(cmp.Compare(a.App, b.App), cmp.Compare(a.Region, b.Region))
	})
	return slices.Compact(all)
}

// decodeRates is the reverse of encodeRates.
func decodeRates(all []gossip.LoadRate) (map[reports.AppRegion]float64, reports.Notes) {
	rates, notes := map[reports.AppRegion]float64{}, reports.Notes{}
	for _, r := range all {
		if note, isNote := strings.CutPrefix(r.Region, noteMark); !isNote {
			rates[reports.AppRegion{App: r.App, Region: geo.Region(r.Region)}] = r.Rate
		} else if topic, text, isValid := strings.Cut(note, " "); isValid {
			notes[topic] = append(notes[topic], reports.Note{App: r.App, Text: text})
		}
	}
	return rates, notes
}
