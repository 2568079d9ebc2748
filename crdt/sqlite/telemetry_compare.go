package sqlite

import (
	"cmp"
	"slices"

	"github.com/edgeproxy/edgeproxy/internal/sorted"
)

// compare returns the keys of rows that are missing, different or obsolete, and the values that they should have. Their
// number is limited. POPs and states come first, because the view would call a dead backend up without them. The order
// is otherwise random, so that no row waits forever.
func (s *storedTelemetry) compare(t Telemetry) (want map[telemetryKey]telemetryRow, keys []telemetryKey) {
	want = t.rows()
	s.addDoubtfulVerdicts(want, t.Health)
	for k := range s.doubtful {
		have, isStored := s.rows[healthTable][k]
		row, isWanted := want[k]
		if isStored && !isWanted {
			keys = append(keys, k)
		} else if !isWanted || !s.owned[healthTable] || isStored && have == row.values {
			delete(s.doubtful, k)
		}
	}
	if len(s.doubtful) == 0 {
		s.doubtful = map[telemetryKey]bool{} // a map that was large once would stay slow
	}
	for _, table := range []int{popsTable, loadTable, statesTable} {
		for k := range s.rows[table] {
			if _, ok := want[k]; !ok {
				keys = append(keys, k)
			}
		}
	}
	for k, row := range want {
		if have, ok := s.rows[k.table][k]; s.owned[k.table] && (!ok || have != row.values) {
			keys = append(keys, k)
		}
	}
	rank := [...]int{popsTable: 0, statesTable: 1, loadTable: 2, healthTable: 2}
	slices.SortFunc(keys, func(a, b telemetryKey) int { return rank[a.table] - rank[b.table] })
	return want, keys[:min(len(keys), maxTelemetryChanges)]
}

// addDoubtfulVerdicts adds the verdicts that differ from the last call to s.doubtful, and the rows of all doubtful ones to want.
func (s *storedTelemetry) addDoubtfulVerdicts(want map[telemetryKey]telemetryRow, health sorted.Map[*Verdict]) {
	for old, v := range health.Since(s.health) {
		k, _ := cmp.Or(v, old).row()
		s.doubtful[k] = true
	}
	s.health = health
	for k := range s.doubtful {
		if v := health.Get(Verdict{POP: k.first, Backend: k.second}.Key()); v != nil {
			_, want[k] = v.row()
		}
	}
}
