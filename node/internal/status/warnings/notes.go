package warnings

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// The warnings of a POP travel as one JSON array, which is split into numbered notes.
const (
	notesTopic = "warn"
	noteBytes  = 240
	maxSent    = 16  // warnings of one POP
	maxText    = 400 // bytes in a text or a command
	maxName    = 100 // bytes in each other field
)

// encode returns the notes for these warnings, or none if there are none.
func encode(all []api.Warning) (notes []reports.Note) {
	if len(all) == 0 {
		return nil
	}
	body, _ := json.Marshal(limit(all)) // it fails only for a year after 9999
	for part := range slices.Chunk(body, noteBytes) {
		notes = append(notes, reports.Note{App: fmt.Sprintf("%03d", len(notes)), Text: string(part)})
	}
	return notes
}

// decode returns the warnings in the report of a POP, or none if its notes are invalid.
func decode(report reports.Report) (all []api.Warning) {
	notes := slices.Clone(report.Notes[notesTopic])
	slices.SortFunc(notes, func(a, b reports.Note) int { return cmp.Compare(a.App, b.App) })
	var body []byte
	for _, n := range notes {
		body = append(body, n.Text...)
	}
	if json.Unmarshal(body, &all) != nil {
		return nil
	}
	return limit(all)
}

// limit shortens the warnings of one POP, and makes them valid.
func limit(all []api.Warning) []api.Warning {
	more := len(all) - maxSent
	all = all[:min(len(all), maxSent)]
	for i := range all {
		w := &all[i]
		if w.Severity != outage && w.Severity != advice {
			w.Severity = risk
		}
		if max(len(w.Command), len(w.PathlessCommand)) > maxText { // a part of a command could do harm
			w.Command, w.PathlessCommand = "edgeproxy status  # on that POP", ""
		}
		if more > 0 && i == maxSent-1 {
			w.Text = fmt.Sprintf("%s (%s: run edgeproxy status on that POP)", clip(w.Text, maxText-maxName), human.More(more, "warnings"))
		}
		w.Text, w.Help, w.App, w.Subject, w.POP = clip(w.Text, maxText), clip(w.Help, maxName), clip(w.App, maxName), clip(w.Subject, maxName), ""
		w.PathlessText, w.Extent, w.Group, w.Cause = clip(w.PathlessText, maxText), clip(w.Extent, maxName), "", ""
	}
	return all
}

func clip(s string, bytes int) string {
	if len(s) <= bytes {
		return s
	}
	return strings.ToValidUTF8(s[:bytes-len("…")], "") + "…"
}

// received returns the warnings of the other POPs. A warning that several POPs have is there once.
func received(v *view) (all []api.Warning) {
	pops := map[key][]string{}
	add := func(pop string, w api.Warning) {
		if w.POP = pop; pops[keyOf(w)] == nil {
			all = append(all, w)
		}
		pops[keyOf(w)] = append(pops[keyOf(w)], pop)
	}
	for _, report := range v.Router.Reported(v.now) {
		if v.pops.IsAlive(report.POP) {
			for _, w := range decode(report) {
				add(report.POP, w)
			}
		}
	}
	for _, p := range v.pops.Alive { // the state is a membership tag, so it arrives even if the reports do not
		w := api.Warning{Help: "pop-not-ready", Severity: risk, Subject: p.Name, Text: p.Name + " is not ready: its state is failing; run edgeproxy status on it"}
		if p.State == steering.Failing && pops[keyOf(w)] == nil {
			add(p.Name, w)
		}
	}
	for i, w := range all {
		if names := pops[keyOf(w)]; len(names) > 1 || !strings.HasPrefix(strings.TrimPrefix(w.Text, "POP "), w.POP+" ") {
			all[i].Text = "at POP " + Names(names) + ": " + w.Text
		}
	}
	return all
}
